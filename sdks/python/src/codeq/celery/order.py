"""The order in which a worker asks its queues, as `queue_order_strategy` sets it for Redis."""

from collections.abc import Collection, Sequence

from ..worker.claims import QUEUES_MAX

STRATEGIES = ("round_robin", "priority", "sorted")


class QueueOrder:
    """Selects the queues of each claim. The server takes tasks from the first one that has any."""

    def __init__(self, queues: Sequence[str], strategy: str) -> None:
        """`strategy` is one of `STRATEGIES`."""
        self._queues = sorted(queues) if strategy == "sorted" else list(queues)
        self._takes_turns = strategy == "round_robin"
        self._empty = 0
        """Number of queues at the beginning that the last claims have found empty."""

    @property
    def next(self) -> list[str]:
        """The queues of the next claim."""
        return self._queues[self._empty : self._empty + QUEUES_MAX]

    @property
    def is_last(self) -> bool:
        """Whether no queue follows those of the next claim."""
        return self._empty + QUEUES_MAX >= len(self._queues)

    @property
    def is_split(self) -> bool:
        """Whether the queues are too many for one claim."""
        return len(self._queues) > QUEUES_MAX

    def note(self, served: Collection[str]) -> None:
        """Records the queues from which the claim has got tasks."""
        if served and self._takes_turns:
            end = max(map(self._queues.index, served)) + 1
            self._queues = self._queues[end:] + self._queues[:end]
        self._empty = 0 if served or self.is_last else self._empty + QUEUES_MAX

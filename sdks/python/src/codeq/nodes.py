"""What the clients of a process share about a list of endpoints. It outlasts the clients."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from .session import Sessions

LISTS_MAX = 1024


@dataclass
class Nodes:
    """The preferred endpoint and the producer session."""

    count: int
    preferred: int = 0
    sessions: Sessions = field(default_factory=Sessions)

    def avoid(self, place: int) -> None:
        """Prefers the endpoint after `place`, unless another call has already moved on."""
        if self.preferred == place:
            self.preferred = (place + 1) % self.count


_known: dict[tuple[str, ...], Nodes] = {}


def nodes_of(endpoints: Sequence[str]) -> Nodes:
    """Returns what the process knows about `endpoints`."""
    key = tuple(endpoints)
    if key not in _known and len(_known) >= LISTS_MAX:
        _known.clear()
    return _known.setdefault(key, Nodes(len(key)))

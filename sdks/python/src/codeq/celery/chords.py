"""Finds out which task of a chord's header is the last one to end.

A chord is a set at the server, whose members have weights. The size adds `TASK` for each task and `COMPLETE` once, and each ended
task subtracts `TASK`. So the sum is even until the size has arrived, and only the last task sees `COMPLETE`. A task that runs
twice is one member and sees its first sum again, so it starts the body if its worker was lost before that.

The last task then deletes the members, because a frozen chord has the same key each time that it is applied. If the chord
has failed, it deletes only the failed tasks. The chord then waits for them again, so that their redrives start the body.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

from celery.exceptions import ChordError

from .values import Added, Stored, Value, Values, shortened

TASK, COMPLETE = 2, 1
SIZE = "size"
FAILED = "failed"
"""A member without a weight, in a chord that has failed and waits for redrives."""
CALLED = "called:"
"""Begins the name of a member without a weight: an error callback that a chord in the header has already called."""
SIZE_LIFETIMES = 10
"""How many times longer than the results the size is kept, so that a slow header fails its chord instead of leaving it open."""


class Part(NamedTuple):
    """An ended task. Without `state`, it announces a task that `add_to_chord` has added."""

    task_id: str
    state: str | None = None
    position: int | None = None
    result: Any = None

    @property
    def name(self) -> str:
        """The name of its member. A header can contain one frozen signature twice."""
        return f"{self.position}:{self.task_id}" if self.state else f"added:{self.task_id}"


class Codec(Protocol):
    """The serializer of results."""

    def encode(self, data: Any, /) -> Value:
        """Serializes."""

    def decode(self, payload: Value, /) -> Any:
        """Deserializes."""


class Chord:
    """The set of one chord."""

    def __init__(self, values: Values, key: str, lifetime: float | None, codec: Codec) -> None:
        """The results expire `lifetime` seconds after they are written."""
        self._values, self.key, self._lifetime, self.codec = values, key, lifetime, codec
        self._members: dict[str, Stored] = {}
        """What `parts` has read."""

    def open(self, size: int) -> Added:
        """Stores the number of tasks. Celery does this before it sends the last one."""
        return self._values.add(self.key, SIZE, size * TASK + COMPLETE, "", self._lifetime and self._lifetime * SIZE_LIFETIMES)

    def add(self, part: Part) -> Added:
        """Records a task."""
        return self._values.add(self.key, part.name, -TASK if part.state else TASK, self.codec.encode([*part]), self._lifetime)

    @property
    def has_failed(self) -> bool:
        """Whether the chord had failed before, as `parts` has read it."""
        return FAILED in self._members

    @property
    def called(self) -> set[str]:
        """The arguments of `note_called`, as `parts` has read them."""
        return {name.removeprefix(CALLED) for name in self._members if name.startswith(CALLED)}

    def note_called(self, callback: str) -> None:
        """Records the digest of an error callback. Celery links that of a chord to the chords in its header too."""
        self._values.add(self.key, CALLED + callback, 0, "", self._lifetime)

    @property
    def round(self) -> str:
        """Names this application of the chord, as `parts` has read it."""
        return f"{self.key}/{self._members[SIZE].version}"

    def parts(self, *, is_last: bool) -> list[Part] | None:
        """Returns the tasks of a complete chord in the order of the header, or `None` if it is closed or waits for redrives.

        `is_last` says that the caller has just completed the chord.
        """
        # Another run of the last task can close the chord between two pages.
        for _ in range(2):
            self._members = self._values.members(self.key)
            if SIZE not in self._members:
                return None
            if sum(each.weight for each in self._members.values()) <= COMPLETE:
                break
            if self.has_failed and not is_last:
                return None
        else:
            raise ChordError("results of the header have expired; raise result_chord_expires")
        parts = [Part(*self.codec.decode(each.value)) for each in self._members.values() if each.value]
        added = {part.task_id for part in parts if not part.state}
        # An added task has the position of the task that has added it.
        ended = (part for part in parts if part.state)
        return sorted(ended, key=lambda part: (part.position is None, part.position or 0, part.task_id in added))

    def await_redrives(self, failed: Sequence[Part]) -> None:
        """Deletes the failed tasks that `parts` has read."""
        self._values.add(self.key, FAILED, 0, "", self._lifetime)
        self._values.remove(self.key, [self._members[shortened(part.name)] for part in failed])

    def forget_failure(self) -> None:
        """Deletes what is left of an earlier application that has failed."""
        self._members = self._values.members(self.key)
        if self.has_failed:
            self.close()

    def close(self) -> None:
        """Deletes what `parts` has read, the size first, so that a repeated task does not start the body again."""
        self._values.remove(self.key, sorted(self._members.values(), key=lambda each: each.member != SIZE))

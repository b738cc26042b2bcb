"""Splits a list of any length into the requests that add it to a batch. Only one part is in memory at a time.

The parts depend only on the tasks as the caller gave them, not on middleware. So a repeated call has the same parts.
"""

from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from dataclasses import dataclass, field

from .convert import dump_stable
from .options import NewTask

TASKS_MAX = 10_000
"""The server's limit for the tasks in a request."""
BYTES_MAX = 3 << 20
"""Limit for the tasks of a part as JSON. It leaves room for callbacks and for what middleware adds."""
KEY_BYTES_MAX = 120
"""The server's limit for a key, less room for the number of a part."""


@dataclass
class Part:
    """The tasks of one request."""

    number: int = 1
    tasks: list[NewTask] = field(default_factory=list)
    texts: list[bytes] = field(default_factory=list)
    """The JSON of each task."""
    size: int = 0
    is_last: bool = True

    def key(self, key: str) -> str:
        """Returns the key of this part, given that of the whole list."""
        if not 0 < len(key.encode()) <= KEY_BYTES_MAX:
            raise ValueError(f"the key has {len(key.encode())} bytes; it must have 1 to {KEY_BYTES_MAX}")
        return f"{key}#{self.number}"


class Splitter:
    """Fills one part after the other."""

    def __init__(self) -> None:
        """Begins with an empty part."""
        self.current = Part()

    def push(self, task: NewTask) -> Part | None:
        """Adds a task. If it begins a new part, returns the full one."""
        text, full = dump_stable(task.members(in_batch=True)), None
        count = len(self.current.tasks)
        if count == TASKS_MAX or (count and self.current.size + len(text) > BYTES_MAX):
            full, self.current = self.current, Part(self.current.number + 1)
            full.is_last = False
        self.current.tasks.append(task)
        self.current.texts.append(text)
        self.current.size += len(text)
        return full


def split(tasks: Iterable[NewTask]) -> Iterator[Part]:
    """Yields the parts of a list. An empty list has one empty part."""
    splitter = Splitter()
    for task in tasks:
        if full := splitter.push(task):
            yield full
    yield splitter.current


async def asplit(tasks: Iterable[NewTask] | AsyncIterable[NewTask]) -> AsyncIterator[Part]:
    """The asyncio version of `split`."""
    if not isinstance(tasks, AsyncIterable):
        for part in split(tasks):
            yield part
        return
    splitter = Splitter()
    async for task in tasks:
        if full := splitter.push(task):
            yield full
    yield splitter.current

"""Idempotency keys for tasks whose creator names none, and the additional keys of debounced tasks.

A key is `codeq-session:SESSION:SEQUENCE:FLOOR`. The floor is the lowest sequence that the producer may still send, so
the server can forget the keys below it.

A copy of the process, such as one from a memory snapshot, continues the same session with the same process id. So a sequence
is the count of the creation followed by random bits, which are mixed with the clocks.
"""

import os
import random
import re
import secrets
import threading
import time
from dataclasses import dataclass, field

PREFIX = "codeq-session:"
KEY = re.compile(PREFIX + "([0-9a-f]{32}):([1-9][0-9]{0,15}):([1-9][0-9]{0,15})")
RANDOM_BITS = 32
COUNT_MAX = 1 << 20
"""The count after which requests get a new session. It leaves room for open ones: sequences must stay below 2**53."""

_GENERATOR = random.Random()


def _random_bits() -> int:
    """Returns bits that differ between copies of a process, although a copy inherits the generator.

    A call to the operating system would release the interpreter lock, which costs concurrent creations two thread switches each.
    """
    return hash((_GENERATOR.getrandbits(RANDOM_BITS), time.time_ns(), time.perf_counter_ns())) % (1 << RANDOM_BITS)


class Session:
    """Numbers the creations of one process."""

    def __init__(self) -> None:
        """Starts a session whose id is the time in milliseconds and 80 random bits."""
        self.process = os.getpid()
        self.is_abandoned = False
        """Whether the session is used up, has a copy, or has a creation with an unknown outcome, which holds the floor."""
        self._id = f"{time.time_ns() // 1_000_000:012x}{secrets.token_hex(10)}"
        self._last = 0
        self._floor = 1
        self._settled: set[int] = set()
        """The settled counts above the floor."""
        self._lock = threading.RLock()  # A signal handler may create a task.

    def issue(self) -> tuple[int, str]:
        """Returns the next count and its key."""
        bits = _random_bits()
        with self._lock:
            count = self._last = self._last + 1
            if count >= COUNT_MAX:
                self.is_abandoned = True
            return count, f"{PREFIX}{self._id}:{count << RANDOM_BITS | bits}:{self._floor << RANDOM_BITS}"

    def settle(self, count: int) -> None:
        """Notes that the key of `count` has a definite answer and is never sent again."""
        with self._lock:
            self._settled.add(count)
            while self._floor in self._settled:
                self._settled.remove(self._floor)
                self._floor += 1


class Keys:
    """The keys of one request, by the place of their task in it.

    If the `with` block leaves a key unsettled, later tasks get a new session.
    """

    def __init__(self, session: Session) -> None:
        """Issues no key yet."""
        self._session = session
        self.unsettled: dict[int, int] = {}

    def __enter__(self) -> Keys:
        return self

    def __exit__(self, *_: object) -> None:
        if self.unsettled:
            self._session.is_abandoned = True

    def issue(self, place: int) -> str:
        """Returns a new key for the task at `place`."""
        self.unsettled[place], key = self._session.issue()
        return key

    def settle(self, place: int) -> None:
        """Notes that the task at `place` has a definite answer. Does nothing if the task has no key of the session."""
        if place in self.unsettled:
            self._session.settle(self.unsettled.pop(place))


@dataclass
class _Link:
    """A session and the successors that threads have proposed for it. The first proposal wins."""

    session: Session | None
    successors: list[_Link] = field(default_factory=list)


class Sessions:
    """The current session of a list of endpoints."""

    def __init__(self) -> None:
        """The first session starts with the first creation."""
        self._current = _Link(None)

    def keys(self) -> Keys:
        """Returns the keys of one request, for a `with` block."""
        link = self._current
        while link.session is None or link.session.is_abandoned or link.session.process != os.getpid():
            # No lock: it could be held during a fork. Appending to a list is atomic.
            link.successors.append(_Link(Session()))
            link = self._current = link.successors[0]
        return Keys(link.session)

"""The messages between the supervisor and a worker process: pickles, each after its length."""

import pickle
import struct
from dataclasses import dataclass

from ..attempts import Report
from ..job import Interruption
from ..task import Task

LENGTH = struct.Struct("!Q")


@dataclass(frozen=True)
class Start:
    """To the process: call the function of these tasks."""

    tasks: list[Task]
    deadline: float
    """When waiting for capacity ends. All processes of a machine share the monotonic clock."""


@dataclass(frozen=True)
class Interrupt:
    """To the process: ask the function to stop."""

    task: str
    reason: Interruption


@dataclass(frozen=True)
class Ready:
    """From the process: it has imported the application."""


@dataclass(frozen=True)
class Logged:
    """From the process: a line of a task's log. Each line is sent at once, so a crash loses none."""

    place: int
    """The place of the task in `Start`."""
    line: bytes


@dataclass(frozen=True)
class Failure:
    """An exception of a function."""

    pickled: bytes | None
    """The exception, if it can be pickled. The supervisor may still be unable to read it."""
    summary: str
    traceback: str


@dataclass(frozen=True)
class Ended:
    """From the process: the function has ended."""

    outcomes: list[tuple[Report | None, Failure | None, float]]
    """The fields of an `Outcome` for each task."""
    memory_mib: float
    """The highest resident memory of the process so far."""


def encode(message: Start | Interrupt | Ready | Logged | Ended) -> bytes:
    """Returns the bytes of a message."""
    text = pickle.dumps(message)
    return LENGTH.pack(len(text)) + text

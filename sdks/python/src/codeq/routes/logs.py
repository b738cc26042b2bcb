"""The logs of a task as the server shows them."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, kw_only=True)
class AttemptLog:
    """The lines that a handler has logged in one attempt."""

    attempt: int
    text: str
    started_at: datetime | None = None
    instance: str | None = None
    """The process of the worker, by default `HOST:PID`."""
    omitted_bytes: int = 0
    """The size of the middle, for which `text` has a line that says so."""


@dataclass(frozen=True, kw_only=True)
class TaskLogs:
    """The logs of a task's latest attempts."""

    logs: tuple[AttemptLog, ...] = ()
    """The oldest first. An attempt without lines has no log."""
    omitted_logs: int = 0
    """The number of older logs that the server has dropped."""

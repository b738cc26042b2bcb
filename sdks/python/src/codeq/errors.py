"""Errors of calls to the server, and of tasks.

`Error.definite` says whether a failed call certainly had no effect. `Error.code` is the stable code of the server.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .task import Task

NO_CAPACITY = ("no_space", "quota_exceeded", "queue_full")
"""The codes with which the server refuses a request until other tasks have ended or were deleted."""


class _Picklable(Exception):
    """An exception whose constructor takes something other than its message. Process pools pickle exceptions."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args), self.__dict__


def _restore(kind: type[Exception], arguments: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *arguments)


class Error(_Picklable, Exception):
    """A call failed. Catch this class to handle all failed calls."""

    code: str = "unavailable"
    """The stable code of the server's error, or `unavailable` if no server answered."""

    definite: bool = True
    """Whether the call certainly had no effect."""

    maybe_done: bool = False
    """Whether an earlier attempt of the same call may have had an effect."""

    _releases_task: bool = False
    """Whether the server had no capacity for the saved state or the children of a leased task."""


class Refused(Error):
    """The server refused the request. It would refuse the same request again."""

    def __init__(self, problem: Problem) -> None:
        """Describes the refusal that `problem` contains."""
        super().__init__(str(problem))
        self.code = problem.code
        self.definite = problem.definite
        self.problem = problem


class Unavailable(Error):
    """No server accepted the request in time. The caller may repeat it."""

    def __init__(self, message: str, code: str = "unavailable") -> None:
        """`code` is the code of the last server that could not accept the request."""
        super().__init__(message)
        self.code = code


class OutcomeUnknown(Error):
    """The request was sent, but no usable answer arrived. It may have had an effect."""

    code = "outcome_unknown"
    definite = False

    def __init__(self, message: str) -> None:
        """`message` says why the answer is missing."""
        super().__init__(f"the outcome is unknown, the request may have taken effect: {message}")


class TaskFailed(_Picklable, Exception):
    """A task ended without a result: it failed, used up its attempts, or was cancelled."""

    def __init__(self, task: Task) -> None:
        """`task` is the task that ended."""
        what = f"task {task.id} is {task.state}" if task.id else "no task was created"
        super().__init__(f"{what}: {task.error or 'no reason given'}")
        self.task = task
        self.error_type = task.error_type
        """The class of the exception that ended the last attempt, if one did."""
        self.error_stack = task.error_stack
        """Its stack trace, from the worker."""


class MissingResult(Exception):
    """The result of a task in a batch, or of a child batch, is not available."""


class WorkerFailed(Exception):
    """A worker cannot continue, because its processes do not start."""


@dataclass(frozen=True)
class Problem:
    """The error response of a server."""

    status: int
    """The HTTP status."""
    code: str
    text: str
    """The cause and the remedy, for people."""
    definite: bool
    field: str | None = None
    """The invalid input, as a dotted path."""
    hint: str | None = None
    request_id: str | None = None
    """The id of the request in the server's log."""
    retry_after: float | None = None
    """Time in seconds after which the request may be repeated."""

    @staticmethod
    def parse(status: int, body: bytes) -> Problem | None:
        """Reads an error response. Returns `None` if it is not from a codeq server."""
        try:
            members = json.loads(body)
        except ValueError:
            return None
        if not isinstance(members, dict) or not members.get("code") or not isinstance(members["code"], str):
            return None
        return Problem.of(members, status)

    @staticmethod
    def of(members: dict[str, Any], status: int | None = None) -> Problem:
        """Reads an error from the members of a response or of one item in a batch."""
        milliseconds = members.get("retryAfterMs")
        return Problem(
            status=status or int(members.get("status") or 500),
            code=str(members.get("code") or "internal"),
            text=str(members.get("detail") or members.get("error") or ""),
            definite=bool(members.get("definite")),
            field=members.get("field"),
            hint=members.get("hint"),
            request_id=members.get("requestId"),
            retry_after=None if milliseconds is None else milliseconds / 1000,
        )

    def is_final(self) -> bool:
        """Whether the same request would be refused again, regardless of the server's current state."""
        return self.definite and self.status not in (408, 429, 503, 507)

    def is_unknown(self) -> bool:
        """Whether the server does not know the outcome, as after the loss of a leader, and does not ask for a pause."""
        return not self.definite and self.status not in (429, 503, 507)

    def __str__(self) -> str:
        return f"{self.text} ({self.code}{f', field {self.field}' if self.field else ''})"

    def as_error(self) -> Error:
        """Returns the exception for this response."""
        if not self.definite:
            return OutcomeUnknown(str(self))
        return Refused(self) if self.is_final() else Unavailable(str(self), self.code)

"""A task of the server and its history, as a `TaskResult`.

The stored result of a call is `{"value": VALUE, "worker": NAME}`: the history has no process for an attempt that completes.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from django.conf import settings
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone

from ..routes.tasks import HistoryEntry
from ..task import Task
from .payloads import Call

type AnyResult = TaskResult[..., Any]

STATUSES = {
    "DELAYED": "READY",
    "READY": "READY",
    "LEASED": "RUNNING",
    "COMPLETED": "SUCCESSFUL",
    "FAILED": "FAILED",
    "DEAD": "FAILED",
    "CANCELLED": "FAILED",
}
FAILURES = frozenset({"retry", "expired", "failed", "dead"})
"""The types of the history's entries that end an attempt with an error."""
UNKNOWN_WORKER = "unknown"
UNKNOWN_ERROR = "the error of this attempt is not available"


class AttemptFailed(Exception):
    """The class of an error without an exception, such as an expired lease. The error's `traceback` is the reason."""


class TaskCancelled(Exception):
    """The class of the last error of a task that was cancelled or has expired. The error's `traceback` is the reason."""


def result_of(call: Call, stored: Task, history: Iterable[HistoryEntry] = ()) -> AnyResult:
    """Returns the state of a call. `history` may be incomplete, and newer than `stored`."""
    claims: dict[int, datetime | None] = {}
    failures: dict[int, HistoryEntry] = {}
    for entry in history:
        if entry.type == "redriven" and not entry.attempt:
            claims.clear()
            failures.clear()
        elif entry.type == "claimed" and entry.attempt:
            claims[entry.attempt] = entry.at
        elif entry.type in FAILURES and entry.attempt:
            failures[entry.attempt] = entry
    outcome = stored.result if isinstance(stored.result, dict) else {}
    workers = [failures[number].instance if number in failures else None for number in range(1, stored.attempts + 1)]
    if workers:
        workers[-1] = outcome.get("worker") or stored.instance or workers[-1]
    result: AnyResult = TaskResult(
        task=call.task,
        id=stored.id,
        status=TaskResultStatus(STATUSES[stored.state]),
        enqueued_at=_in_project(stored.created_at),
        started_at=_in_project(claims.get(1)),
        last_attempted_at=_in_project(claims.get(stored.attempts)),
        finished_at=_in_project(stored.finished_at),
        args=call.args,
        kwargs=call.kwargs,
        backend=call.task.backend,
        errors=_errors(stored, failures),
        worker_ids=[worker or UNKNOWN_WORKER for worker in workers],
    )
    update(result, _return_value=outcome.get("value"))
    return result


def update(result: AnyResult, **fields: object) -> None:
    """Changes a result. It is frozen for applications, and Django's own backends change it in this way."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _errors(stored: Task, failures: dict[int, HistoryEntry]) -> list[TaskError]:
    """Returns an error for each failed attempt, and one for a cancellation."""
    has_other_end = stored.state in ("LEASED", "COMPLETED") or (stored.state == "CANCELLED" and stored.attempts not in failures)
    last = stored.attempts - 1 if has_other_end else stored.attempts
    errors = []
    for number in range(1, last + 1):
        entry = failures.get(number)
        # The task has the whole stack of its last error, and the history a shortened one.
        if number == last and stored.error and stored.state != "CANCELLED":
            errors.append(_error(stored.error_type, stored.error_stack or stored.error))
        else:
            errors.append(_error(entry.error_type, entry.error_stack or entry.reason) if entry else _error(None, None))
    if stored.state == "CANCELLED":
        errors.append(_error(f"{__package__}.{TaskCancelled.__name__}", stored.error or "the task was cancelled"))
    return errors


def _error(kind: str | None, text: str | None) -> TaskError:
    path = kind or f"{__package__}.{AttemptFailed.__name__}"
    return TaskError(exception_class_path=path if "." in path else f"builtins.{path}", traceback=text or UNKNOWN_ERROR)


def _in_project(time: datetime | None) -> datetime | None:
    """Returns a time that can be compared with `timezone.now()`."""
    return time if time is None or settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())

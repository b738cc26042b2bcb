"""Translates the end of a task at the server into the state of its call, where no worker has stored one."""

import logging
from datetime import UTC, datetime
from typing import Any, NamedTuple

from celery import states
from celery.app.task import Context
from celery.backends.base import DisabledBackend
from celery.exceptions import TaskRevokedError, WorkerLostError
from kombu.utils.limits import TokenBucket

from ..app import Codeq
from ..errors import Error
from ..options import timestamp
from ..task import Task, read_time
from .lookup import LIVE, UNSUCCESSFUL, body_of, headers_of, tasks_of
from .values import Values

log = logging.getLogger("codeq")

REVOKED = "revoked"
"""The reason of a cancellation by Celery's `revoke`."""
EXPIRED = "the task has expired"
"""The reason of a cancellation by Celery's `expires`."""
BY_WORKER = "the worker "
"""Begins the error of each task that a worker fails without an outcome of its function."""
RECORDED_LIFETIME = 7 * 86400.0
LOOKUPS_MAX = 20
"""Number of calls a second whose tasks a backend looks for. A program that polls more learns of their ends from a worker."""


class End(NamedTuple):
    """The Celery state of a call that has ended without a result."""

    state: str
    error: Exception


def end_of(task: Task) -> End | None:
    """Returns the state for a task that has ended, unless the outcome of its function has ended it."""
    error = task.error or ""
    if task.state == "CANCELLED":
        return End(states.REVOKED, TaskRevokedError("expired" if error == EXPIRED else error))
    if task.state == "DEAD":
        return End(states.FAILURE, WorkerLostError(f"task {task.id} is a dead letter after {task.attempts} attempts: {error}"))
    if task.state == "FAILED" and error.startswith(BY_WORKER):
        return End(states.FAILURE, WorkerLostError(error))
    return None


class Unrecorded:
    """Shows callers the ends that no worker has recorded, because none runs or its round is still to come."""

    def __init__(self, client: Codeq) -> None:
        """`client` needs a producer's token."""
        self._client, self._budget = client, TokenBucket(LOOKUPS_MAX, LOOKUPS_MAX)

    def meta(self, call: str) -> dict[str, Any] | None:
        """Returns the state of a call whose newest task has such an end."""
        if not call or not self._budget.can_consume():
            return None
        try:
            if not any(map(end_of, tasks_of(self._client, [call], UNSUCCESSFUL, is_current=False))):
                return None
            task = next(tasks_of(self._client, [call], (*LIVE, *UNSUCCESSFUL, "COMPLETED"), is_current=True), None)
        except Error as error:
            log.debug("cannot look for the task of call %s: %s", call, error)
            return None
        if not task or not (end := end_of(task)):
            return None
        done = task.finished_at and task.finished_at.isoformat()
        return {"task_id": call, "status": end.state, "result": end.error, "traceback": None, "children": [], "date_done": done}


def record(app: Any, task: Task, end: End, *, is_first: bool = False) -> bool:
    """Stores the state of a call, and fails its workflow. Returns whether it has, and not found another final state.

    `is_first` says that the caller has ended the task itself, so that no other process has recorded this end.
    """
    request = Context(headers_of(task), properties={})
    if request.id is None:
        return False
    kind = app.tasks.get(request.task)
    backend = kind.backend if kind else app.backend
    request.update(_workflow(app, task))
    state = None if is_first else _stored(backend, request.id).get("status")
    is_new = state not in states.READY_STATES
    # Celery stores some failures without the request. Only this backend can be told twice that a part of a chord has ended.
    stores = not request.ignore_result or bool(kind and kind.store_errors_even_if_ignored)
    if is_new:
        backend.mark_as_failure(request.id, end.error, None, request, stores, end.state == states.FAILURE, end.state)
    elif state != states.SUCCESS and hasattr(backend, "abandon"):
        backend.mark_as_failure(request.id, end.error, None, request, False, False, end.state)
        backend.abandon(request.chain or (), end.state, end.error, stores=stores)
    return is_new


def key_of(task: Task) -> str:
    """Returns the key of the value which says that this end of a task is recorded."""
    return f"ended/{task.id}/{task.finished_at and timestamp(task.finished_at)}"


def mark_as_recorded(values: Values, task: Task) -> None:
    """Keeps workers from recording an end again."""
    values.put(key_of(task), "", RECORDED_LIFETIME)


def _workflow(app: Any, task: Task) -> dict[str, Any]:
    try:
        return body_of(app, task)
    except Exception as error:
        log.warning("the workflow of task %s does not learn of its end, because its message is unreadable: %r", task.id, error)
        return {}


def earlier_success(backend: Any, call: str, task: Task) -> dict[str, Any] | None:
    """Returns the stored state of a call, if an earlier attempt of `task` has succeeded."""
    meta = _stored(backend, call)
    if meta.get("status") != states.SUCCESS or not (done := meta.get("date_done")):
        return None
    done = done if isinstance(done, datetime) else read_time(done)
    # An application can use an id again, and a success stays until it expires.
    return meta if done.replace(tzinfo=done.tzinfo or UTC) >= task.created_at else None


def _stored(backend: Any, call: str) -> dict[str, Any]:
    if isinstance(backend, DisabledBackend) or not backend.persistent:
        return {}
    meta: dict[str, Any] = backend.stored_meta(call) if hasattr(backend, "stored_meta") else backend.get_task_meta(call, False)
    return meta

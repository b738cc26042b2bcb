"""Turns a retry into the next attempt of the same task.

Celery publishes a retry while the function still runs. This module keeps the message until the function has ended and its state
is stored, and then ends the attempt with the message as the new payload. A retry in another queue is a new task.

Meanwhile the saved state of the task has a copy. If the function never ends, the main process of its worker, or else the next
worker, creates a task from that copy. An idempotency key ensures that a retry becomes at most one new task.

With `throw=False`, the function means to continue beside its retry. That retry is a new task at once, as with other brokers.
"""

import logging
import traceback
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import uuid4

from billiard.einfo import ExceptionInfo
from celery import states

from ..app import Codeq
from ..attempts import ERROR_MAX, LEASE_LOST, Report, save_request
from ..calls import post
from ..causes import describe
from ..convert import dump
from ..errors import NO_CAPACITY, Error, Refused
from ..options import NewTask
from ..task import Task, read_time
from .ends import BY_WORKER
from .lookup import read
from .messages import printable
from .publishing import ATTEMPT, QUEUE, caller, lease_of, running_request

if TYPE_CHECKING:
    from .transport import Transport

log = logging.getLogger("codeq")

KEPT = "_codeq_retry"
"""The attribute of a task's context with its `Pending` or `Sent` retry. It is `None` after the function has ended."""
SENT = "codeq_sent"
"""The attribute with a `Sent`, which the `ExceptionInfo` of a retry carries to the main process."""
SAVED = "celery.retry"
"""The name of the copy in the saved state of a task."""


class Pending(NamedTuple):
    """A retry that is not sent yet."""

    task: NewTask
    is_same_call: bool
    lease: str
    transport: Transport


@dataclass(frozen=True)
class Sent:
    """What has become of the retry of an attempt."""

    has_ended: bool = False
    """Whether the lease has ended. Otherwise the retry is a new task, unless it has an `error`."""
    error: str = ""
    is_cancelled: bool = False
    """Whether the task was asked to stop, so that there is no retry."""

    def report(self, task: Task) -> Report:
        """Returns the outcome of a task whose lease has not ended."""
        if self.is_cancelled:
            # The server cancels such a task instead of retrying it.
            return Report(task, error="the retry was cancelled", retry=True)
        if self.error:
            return Report(task, error=f"{BY_WORKER}cannot retry the task: {self.error}")
        return Report(task, result=dump({"retried": "as a new task"}))


def keep(task: NewTask, headers: dict[str, Any], transport: Transport) -> bool:
    """Keeps a task until `send_kept`, if it is the first retry of the running one. Returns whether it does."""
    request: Any = running_request() if headers.get("retries") else None
    if not (lease := lease_of(request)) or KEPT in vars(request):
        return False
    is_same_call, retry = str(headers.get("id")) == str(request.id), caller("celery.app.task", "retry")
    if not (is_same_call or retry):
        return False
    task.options["key"] = uuid4().hex
    pending = Pending(task, is_same_call and task.queue == request.properties.get(QUEUE), lease, transport)
    attempt = request.properties[ATTEMPT][0]
    if retry.get("throw", True):
        may_wait = _save(pending, {"attempt": attempt, **_copy_of(task)})
        setattr(request, KEPT, pending if may_wait else _send(pending, retry.get("ret"), traceback.format_exc()))
    else:
        setattr(request, KEPT, sent := _send(pending, None, ""))
        if sent == Sent():
            _save(pending, {"attempt": attempt})
    return True


def on_postrun(task: Any, state: str | None, retval: Any, **_: Any) -> None:
    """Receives the signal `task_postrun`."""
    if not getattr(task.request, KEPT, None):
        setattr(task.request, KEPT, None)
        return
    info = caller("celery.app.trace", "trace_task").get("R")
    sent = send_kept(task.request, retval, info.traceback) if state == states.RETRY and info else send_kept(task.request, None, "")
    # A function that fails after its retry must leave no failed task either.
    if isinstance(info, ExceptionInfo):
        setattr(info, SENT, sent)


def send_kept(request: Any, error: BaseException | None, stack: str) -> Sent | None:
    """Sends the retry of a task, if it has one. Without an `error`, the function has not ended with its retry."""
    kept: Pending | Sent | None = getattr(request, KEPT, None)
    setattr(request, KEPT, None)
    return _send(kept, error, stack) if isinstance(kept, Pending) else kept


def send_saved(task: Task, transport: Transport, client: Codeq) -> Sent | None:
    """Sends the retry that the stopped function of the claimed `task` has saved, if there is one. `client` reads it."""
    try:
        stored = read(client, task.id)
    except Error as error:
        log.error("cannot find out whether task %s has a retry: %s", task.id, error)
        return None
    copy = stored and (stored.state, stored.attempts) == ("LEASED", task.attempts) and (stored.saved_state or {}).get(SAVED)
    return _send_copy(copy, task, transport) if copy and copy["attempt"] == task.attempts else None


def send_left(task: Task, transport: Transport) -> Sent | None:
    """Sends the retry that a lost worker has saved in the claimed `task`, if there is one."""
    copy = task.error == "LEASE_EXPIRED" and (task.saved_state or {}).get(SAVED)
    return _send_copy(copy, task, transport) if copy else None


def _copy_of(task: NewTask) -> dict[str, object]:
    options = dict(task.options)
    run_at = options.pop("run_at", None)
    time = run_at.isoformat() if isinstance(run_at, datetime) else None
    return {"queue": task.queue, "payload": task.payload, "options": options, "runAt": time}


def _send_copy(copy: dict[str, Any], claimed: Task, transport: Transport) -> Sent:
    """A copy without a payload says that the retry is a task already."""
    if "payload" not in copy:
        return Sent()
    options = copy["options"] | {"run_at": copy["runAt"] and read_time(copy["runAt"])}
    task = NewTask(copy["queue"], copy["payload"], **options)
    return _send(Pending(task, False, f"{claimed.id} {claimed.lease_token}", transport), None, "")


def _save(retry: Pending, copy: dict[str, object]) -> bool:
    """Returns whether the retry may wait. It can be too large for the saved state, and the server can be full."""
    (task_id, token), client = retry.lease.split(), retry.transport.worker
    try:
        request = save_request(task_id, token, SAVED, dump(copy))._replace(final_codes=NO_CAPACITY)
        client._transport.drive(client._calls.call(request))
    except Error as error:
        return error.code in LEASE_LOST
    return True


def _send(retry: Pending, error: BaseException | None, stack: str) -> Sent:
    try:
        if error is not None and retry.is_same_call and _resubmit(retry, error, stack):
            return Sent(has_ended=True)
        if _is_cancelled(retry):
            return Sent(is_cancelled=True)
        retry.transport.create_successor(retry.task, retry.lease)
    except Exception as failure:
        log.error("cannot retry task %s: %s", retry.lease.split()[0], failure)
        return Sent(error=printable(failure))
    return Sent()


def _is_cancelled(retry: Pending) -> bool:
    """Returns whether the task of a retry was asked to stop. A new task would escape that."""
    try:
        task = read(retry.transport.repeating_producer, retry.lease.split()[0])
    except Error as error:
        log.warning("cannot find out whether task %s was cancelled: %s", retry.lease.split()[0], error)
        return False
    return bool(task and task.cancel_requested)


def _resubmit(retry: Pending, error: BaseException, stack: str) -> bool:
    """Returns whether the lease has ended. A full server can refuse the new payload."""
    (task_id, token), options, client = retry.lease.split(), retry.task.options, retry.transport.repeating_producer
    now = datetime.now(UTC)
    cause = getattr(error, "exc", None)
    members = {
        "leaseToken": token,
        "payload": retry.task.payload,
        "priority": options.get("priority"),
        "delaySeconds": round(max(((options.get("run_at") or now) - now).total_seconds(), 0), 3),
        "reason": printable(error)[:ERROR_MAX],
        **describe(error, cause if isinstance(cause, BaseException) else error, stack),
    }
    request = post(f"tasks/{task_id}/resubmit", dump(members))
    try:
        client._transport.drive(client._calls.call(request))
    except Refused as refusal:
        if refusal.code not in LEASE_LOST:
            return False
        # The server has decided what becomes of the task. A new one would run beside it, or escape a cancellation.
        if not refusal.maybe_done:
            log.warning("task %s is not retried by this worker, which has lost its lease: %s", task_id, refusal)
    return True

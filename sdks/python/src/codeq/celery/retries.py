"""Turns a retry into the next attempt of the same task.

Celery publishes a retry while the function still runs. This module keeps the message until the function has ended and its state
is stored, and then ends the attempt with the message as the new payload. A retry in another queue is a new task.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, NamedTuple

from billiard.einfo import ExceptionInfo
from celery import states

from ..app import Codeq
from ..attempts import ERROR_MAX, LEASE_LOST
from ..calls import post
from ..causes import describe
from ..convert import dump
from ..errors import Refused
from ..options import NewTask
from .messages import printable
from .publishing import QUEUE, caller, lease_of, running_request

log = logging.getLogger("codeq")

PENDING = "_codeq_retries"
"""The attribute of a task's context with its retries. It is `None` after they were sent."""
SENT = "codeq_sent"
"""The attribute with a `Sent`, which the `ExceptionInfo` of a retry carries to the main process."""


class Pending(NamedTuple):
    """A retry that is not sent yet."""

    task: NewTask
    is_same_call: bool
    client: Codeq
    create: Callable[[NewTask, str | None], None]
    """Creates a successor of a lease."""


@dataclass(frozen=True)
class Sent:
    """What has become of the retries of an attempt."""

    has_ended: bool = False
    """Whether the lease has ended. Otherwise the retry is a new task, unless it has an `error`."""
    error: str = ""


def keep(task: NewTask, headers: dict[str, Any], client: Codeq, create: Callable[[NewTask, str | None], None]) -> bool:
    """Keeps a task until `send_retries`, if it retries the running one. Returns whether it does."""
    request: Any = running_request() if headers.get("retries") else None
    if not lease_of(request) or (pending := vars(request).setdefault(PENDING, [])) is None:
        return False
    is_same_call = str(headers.get("id")) == str(request.id)
    if not (is_same_call or caller("celery.app.task", "retry")):
        return False
    pending.append(Pending(task, is_same_call and task.queue == request.properties.get(QUEUE), client, create))
    return True


def on_postrun(task: Any, state: str | None, retval: Any, **_: Any) -> None:
    """Receives the signal `task_postrun`."""
    if not getattr(task.request, PENDING, None):
        setattr(task.request, PENDING, None)
        return
    info = caller("celery.app.trace", "trace_task").get("R")
    sent = (
        send_retries(task.request, retval, info.traceback)
        if state == states.RETRY and info
        else send_retries(task.request, None, "")
    )
    # A function that fails after its retry must leave no failed task either.
    if isinstance(info, ExceptionInfo):
        setattr(info, SENT, sent)


def send_retries(request: Any, error: BaseException | None, traceback: str) -> Sent | None:
    """Sends the retries of a task, if it has any. Without an `error`, the function has not ended with its retry."""
    pending, lease, has_ended = getattr(request, PENDING, None), lease_of(request), False
    setattr(request, PENDING, None)
    if not pending or not lease:
        return None
    *others, last = pending
    try:
        for each in others:
            each.create(each.task, lease)
        has_ended = error is not None and last.is_same_call and _resubmit(last, lease, error, traceback)
        if not has_ended:
            last.create(last.task, lease)
    except Exception as failure:
        log.error("cannot retry %s[%s]: %s", request.task, request.id, failure)
        return Sent(error=printable(failure))
    return Sent(has_ended)


def _resubmit(retry: Pending, lease: str, error: BaseException, traceback: str) -> bool:
    """Returns whether the lease has ended. An older server lacks the route, and a full one can refuse the new payload."""
    (task_id, token), options = lease.split(), retry.task.options
    now = datetime.now(timezone.utc)
    cause = getattr(error, "exc", None)
    members = {
        "leaseToken": token,
        "payload": retry.task.payload,
        "priority": options.get("priority"),
        "delaySeconds": round(max(((options.get("run_at") or now) - now).total_seconds(), 0), 3),
        "reason": printable(error)[:ERROR_MAX],
        **describe(error, cause if isinstance(cause, BaseException) else error, traceback),
    }
    request = post(f"tasks/{task_id}/resubmit", dump(members), final_codes=("upgrade_in_progress",))
    try:
        retry.client._transport.drive(retry.client._calls.call(request))
    except Refused as refusal:
        if refusal.code not in LEASE_LOST:
            return False
        # The server has decided what becomes of the task. A new one would run beside it, or escape a cancellation.
        if not refusal.maybe_done:
            log.warning("task %s is not retried by this worker, which has lost its lease: %s", task_id, refusal)
    return True

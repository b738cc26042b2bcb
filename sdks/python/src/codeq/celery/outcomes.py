"""Reports how Celery's tasks end, so that the dashboard and the command line show their errors.

A transport only learns of acknowledgements, and the signals about outcomes fire in the processes of the pool. So this module wraps
the methods of each request that the pool calls in the main process.
"""

from __future__ import annotations

from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery.exceptions import Ignore, Retry, TimeLimitExceeded, WorkerLostError
from celery.worker.state import task_ready

from ..attempts import Report
from ..causes import describe
from ..convert import dump
from .holder import Delivery
from .messages import printable
from .publishing import LEASE
from .transport import Message

RESULT_MAX = 256
"""Size in bytes of a result that the server accepts even with a full disk."""


def watch(request: Any, **_: Any) -> None:
    """Receives the signal `task_received`. Leaves the requests of other brokers alone."""
    if isinstance(request.message, Message) and request.message.delivery:
        _watch(request, request.message.delivery)


def _watch(request: Any, delivery: Delivery) -> None:
    holder, task, plain = delivery.holder, delivery.task, type(request)
    delivery.is_watched = True
    # Every pool passes this dictionary to the process or thread that runs the task.
    request.request_dict["properties"] = {**request.message.properties, LEASE: f"{task.id} {task.lease_token}"}

    def revoked() -> bool:
        if is_revoked := bool(plain.revoked(request)):
            holder.note(delivery, Report(task, error="the task has expired or is revoked"))
        elif delivery.held.job.interruption and not request.time_start:
            # The task was cancelled or has lost its lease while it was prefetched. Another worker may have it.
            task_ready(request)
            request.reject(requeue=True)
            return True
        return is_revoked

    def acknowledge() -> None:
        # Celery leaves the acknowledgement to its event loop, which the solo pool blocks until the task has ended.
        holder.acknowledge(delivery)
        plain.acknowledge(request)

    def on_success(outcome: tuple[bool, Any, float], **options: Any) -> Any:
        has_failed, shown, _ = outcome
        if not has_failed:
            holder.note(delivery, Report(task, result=_returned(printable(shown))))
        return plain.on_success(request, outcome, **options)

    def on_failure(info: Any, *arguments: Any, **options: Any) -> Any:
        error = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
        if isinstance(error, WorkerLostError | TimeLimitExceeded):
            delivery.crash = _failure(delivery, error, info.traceback, retry=True)
        holder.note(delivery, _failure(delivery, error, info.traceback))
        return plain.on_failure(request, info, *arguments, **options)

    def on_timeout(soft: bool, timeout: float) -> Any:
        if not soft:
            why = f"TimeLimitExceeded: the task has reached its time limit of {timeout:g} s"
            delivery.crash = Report(task, error=why, retry=True)
            holder.note(delivery, Report(task, error=why))
        return plain.on_timeout(request, soft, timeout)

    for method in (revoked, acknowledge, on_success, on_failure, on_timeout):
        setattr(request, method.__name__, method)


def _returned(shown: str) -> bytes:
    """Returns the result of a task, with the beginning of `shown` that fits."""
    text, length = shown, min(len(shown), RESULT_MAX)
    while len(result := dump({"returned": text})) > RESULT_MAX:
        length = length * 7 // 8
        text = f"{shown[:length]}..."
    return result


def _failure(delivery: Delivery, error: BaseException, traceback: str, *, retry: bool = False) -> Report:
    if isinstance(error, Ignore):
        return Report(delivery.task, result=b"{}")
    cause = error.exc if isinstance(error, Retry) and isinstance(error.exc, BaseException) else error
    report = Report(
        delivery.task, error=str(error) if isinstance(error, Retry) else f"{type(error).__name__}: {error}", retry=retry
    )
    # An exception from another process has no traceback. Celery passes its text.
    report.add_cause(describe(error, cause, traceback))
    return report

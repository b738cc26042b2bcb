"""Follows a request through the pool, and reports its start and its outcome.

A transport only learns of acknowledgements, and the signals about outcomes fire in the processes of the pool. So this module wraps
the methods of each request that the pool calls in the main process.
"""

import logging
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery import states
from celery.exceptions import Ignore, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.worker.state import task_ready

from ..app import Codeq
from ..attempts import Report
from ..causes import describe
from ..convert import dump
from .ends import BY_WORKER, REVOKED, earlier_success
from .holder import Delivery
from .messages import printable
from .publishing import ATTEMPT, LEASE, QUEUE, caller
from .retries import SENT, Sent, send_kept, send_left, send_saved
from .transport import Message, reason_of_discard

log = logging.getLogger("codeq")

RESULT_MAX = 256
"""Size in bytes of a result that the server accepts even with a full disk."""
LOST = f"{BY_WORKER}was lost while the task ran; set acks_late to repeat such a task"


def watch(request: Any, **_: Any) -> None:
    """Receives the signal `task_received`. Leaves the requests of other brokers alone."""
    if isinstance(request.message, Message) and request.message.delivery:
        Watched(request, request.message.delivery)


class Watched:
    """Takes the place of the methods of one request."""

    def __init__(self, request: Any, delivery: Delivery) -> None:
        """The request keeps this object."""
        self._request, self._plain, self._delivery = request, type(request), delivery
        self._holder, self._task = delivery.holder, delivery.task
        self._transport = request.message.channel.connection
        delivery.has_own_strategy = not caller("celery.worker.strategy", "task_message_handler")
        delivery.request = request
        # Every pool passes this dictionary to the process or thread that runs the task.
        own: dict[str, object] = {LEASE: f"{self._task.id} {self._task.lease_token}", QUEUE: self._task.queue}
        own[ATTEMPT] = self._task.attempts, self._task.attempt_timeout
        request.request_dict["properties"] = {**request.message.properties, **own}
        # Celery 5.3 would copy this header to a retry, whether or not that is compressed.
        request.request_dict.pop("compression", None)
        for name in ("execute_using_pool", "revoked", "on_accepted", "acknowledge", "on_success", "on_failure", "on_timeout"):
            setattr(request, name, getattr(self, name))

    def execute_using_pool(self, pool: Any, **options: Any) -> Any:
        """Only a request that passes here gets an outcome. The time limit of its task or its queue becomes Celery's own."""
        request, self._delivery.is_watched = self._request, True
        if limit := self._task.attempt_timeout:
            hard, soft = request.time_limits
            request.time_limits = min(hard or request.task.time_limit or pool.options.get("timeout") or limit, limit), soft
        return self._plain.execute_using_pool(request, pool, **options)

    def revoked(self) -> bool:
        """Decides whether the function runs."""
        request, delivery = self._request, self._delivery
        if delivery.has_started:
            return bool(self._plain.revoked(request))
        if sent := send_left(self._task, self._transport):
            self._holder.note(delivery, sent.report(self._task))
        elif delivery.follows_failure and self._has_succeeded():
            self._holder.note(delivery, Report(self._task, result=dump({"returned": "in an earlier attempt"})))
        elif self._plain.revoked(request):
            self._holder.cancel(delivery, reason_of_discard(request.request_dict))
            return True
        elif delivery.was_lost:
            log.error("task %s fails: %s", self._task.id, LOST)
            self._holder.note(delivery, Report(self._task, error=LOST))
        elif delivery.held.job.interruption:
            # The task was cancelled or has lost its lease while it was prefetched. Another worker may have it.
            request.reject(requeue=True)
        else:
            return False
        task_ready(request)
        if not request.acknowledged:
            request.acknowledge()
        return True

    def _has_succeeded(self) -> bool:
        request, backend = self._request, self._request.task.backend
        try:
            meta = None if request.ignore_result else earlier_success(backend, request.id, self._task)
            # The worker can have been lost between the result and the chord.
            if meta and request.chord:
                backend.on_chord_part_return(request._context, states.SUCCESS, meta["result"])
        except Exception as error:
            log.warning("cannot find out whether task %s has already succeeded: %r", self._task.id, error)
            return False
        if meta:
            log.warning("task %s does not run again, because its call %s has succeeded", self._task.id, request.id)
        return meta is not None

    def on_accepted(self, *arguments: Any, **options: Any) -> Any:
        """The function starts."""
        # In an outage the lease expires, and the next worker finds the retry.
        self._delivery.before_close = lambda: self._rescue_retry(self._transport.hasty_producer)
        self._holder.note_start(self._delivery, acknowledges=not self._request.task.acks_late)
        return self._plain.on_accepted(self._request, *arguments, **options)

    def acknowledge(self) -> None:
        """Celery leaves the acknowledgement to its event loop, which the solo pool blocks until the task has ended."""
        if self._request.task.acks_late or not self._delivery.has_started:
            self._holder.acknowledge(self._delivery)
        self._plain.acknowledge(self._request)

    def on_success(self, outcome: Any, **options: Any) -> Any:
        """The function has returned or raised."""
        has_failed, shown, runtime = outcome
        self._delivery.before_close = None
        if runtime is None and self._request._already_revoked:  # gevent has killed the greenlet.
            self._holder.cancel(self._delivery, REVOKED)
        elif not has_failed:
            self._holder.note(self._delivery, Report(self._task, result=_returned(printable(shown))))
        return self._plain.on_success(self._request, outcome, **options)

    def on_failure(self, info: Any, *arguments: Any, **options: Any) -> Any:
        """The function has raised, or its process has ended. The task ends after Celery has stored the state."""
        request, delivery = self._request, self._delivery
        error = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
        has_crashed = isinstance(error, WorkerLostError | TimeLimitExceeded | SystemExit | KeyboardInterrupt)
        failure = delivery.failure = self._failure(error, info.traceback)
        if has_crashed:
            delivery.crash = self._failure(error, info.traceback, retry=True)
        sent: Sent | None = getattr(info, SENT, None)
        if (has_crashed or isinstance(error, Terminated)) and not sent:
            sent = self._rescue_retry(self._transport.patient_producer)
        delivery.before_close = None
        try:
            return self._plain.on_failure(request, info, *arguments, **options)
        finally:
            if has_crashed:
                retry = Retry(exc=error, when=request.task.default_retry_delay)
                sent = send_kept(request._context, retry, info.traceback) or sent
            if sent and sent.has_ended:
                self._holder.forget(delivery)
            elif sent:
                self._holder.note(delivery, sent.report(self._task))
            elif request._already_revoked and (has_crashed or isinstance(error, Terminated)):
                self._holder.cancel(delivery, REVOKED)
            else:
                self._holder.note(delivery, failure)

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        """The function has reached a time limit."""
        if soft:
            return self._plain.on_timeout(self._request, soft, timeout)
        why = f"TimeLimitExceeded: the task has reached its time limit of {timeout:g} s"
        failure = self._delivery.failure = Report(self._task, error=why)
        self._delivery.crash = Report(self._task, error=why, retry=True)
        self._rescue_retry(self._transport.patient_producer)
        try:
            return self._plain.on_timeout(self._request, soft, timeout)
        finally:
            self._holder.note(self._delivery, failure)

    def _rescue_retry(self, client: Codeq) -> Sent | None:
        """Sends the retry of a function that will not end, and ends its task before Celery can return the message."""
        is_running, self._delivery.before_close = bool(self._delivery.before_close), None
        sent = send_saved(self._task, self._transport, client) if is_running and not self._request._already_revoked else None
        if sent:
            self._holder.note(self._delivery, sent.report(self._task))
        return sent

    def _failure(self, error: BaseException, traceback: str, *, retry: bool = False) -> Report:
        if isinstance(error, Ignore):
            return Report(self._task, result=b"{}")
        cause = error.exc if isinstance(error, Retry) and isinstance(error.exc, BaseException) else error
        report = Report(
            self._task, error=str(error) if isinstance(error, Retry) else f"{type(error).__name__}: {error}", retry=retry
        )
        # An exception from another process has no traceback. Celery passes its text.
        report.add_cause(describe(error, cause, traceback))
        return report


def _returned(shown: str) -> bytes:
    """Returns the result of a task, with the beginning of `shown` that fits."""
    text, length = shown, min(len(shown), RESULT_MAX)
    while len(result := dump({"returned": text})) > RESULT_MAX:
        length = length * 7 // 8
        text = f"{shown[:length]}..."
    return result

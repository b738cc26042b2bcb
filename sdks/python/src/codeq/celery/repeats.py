"""Adapts the repeats of a request to what Celery does with its failure."""

import time
from contextlib import suppress

from ..calls import Answer, Calls, Flow, Pause, Request, pause
from ..errors import NO_CAPACITY, Error, OutcomeUnknown, Refused, Unavailable
from .publishing import continues_workflow

ANSWER_MAX = 3.0
"""Time in seconds after which a read or a broadcast turns to another node. Celery's own time limits are about as short."""
OUTAGE_MAX = 900.0
"""Time in seconds for which a worker tries to store the outcome of a task. It is long because finished work would be lost."""


class CeleryCalls(Calls):
    """The calls of a producer or a result backend."""

    def call(self, request: Request, retry_for: float | None = None, limit: float | None = None) -> Flow[Answer]:
        """Gives a read one short try first, so that a frozen node delays it little, and a slow read still succeeds."""
        if retry_for is not None or not self.retry_for:
            return (yield from super().call(request, retry_for, limit))
        if request.method == "GET" or request.path.startswith("/v1/codeq/values/read"):
            with suppress(Unavailable, OutcomeUnknown):
                return (yield from super().call(request, 0, request.wait + ANSWER_MAX))
        return (yield from self._outlast_outage(request, limit))

    def _outlast_outage(self, request: Request, limit: float | None) -> Flow[Answer]:
        """Repeats the next step of a workflow with the same idempotency key. Celery would fail the task that has ended."""
        until, rounds, maybe_done = time.monotonic() + OUTAGE_MAX, 0, False
        if request.path.startswith("/v1/codeq/tasks") and continues_workflow():
            # A worker does not wait for capacity, because only the end of its own tasks may free some.
            request = request._replace(final_codes=(*request.final_codes, *NO_CAPACITY))
        while True:
            try:
                answer = yield from super().call(request, None, limit)
                answer.maybe_done |= maybe_done
                return answer
            except Error as error:
                maybe_done = error.maybe_done = maybe_done or error.maybe_done
                is_final = isinstance(error, Refused) or error.code in NO_CAPACITY or not request.is_idempotent
                if is_final or time.monotonic() >= until or not continues_workflow():
                    raise
            rounds += 1
            yield Pause(pause(rounds))

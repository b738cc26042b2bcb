"""Adapts the repeats of a request to what Celery does with its failure."""

from __future__ import annotations

from contextlib import suppress

from ..calls import Answer, Calls, Flow, Request
from ..errors import OutcomeUnknown, Unavailable

ANSWER_MAX = 3.0
"""Time in seconds after which a read or a broadcast turns to another node. Celery's own time limits are about as short."""


class CeleryCalls(Calls):
    """The calls of a producer or a result backend."""

    def call(self, request: Request, retry_for: float | None = None, limit: float | None = None) -> Flow[Answer]:
        """Gives a read one short try first, so that a frozen node delays it little, and a slow read still succeeds."""
        if retry_for is not None or not self.retry_for:
            return (yield from super().call(request, retry_for, limit))
        if request.method == "GET" or request.path.startswith("/v1/codeq/values/read"):
            with suppress(Unavailable, OutcomeUnknown):
                return (yield from super().call(request, 0, request.wait + ANSWER_MAX))
        return (yield from super().call(request, None, limit))

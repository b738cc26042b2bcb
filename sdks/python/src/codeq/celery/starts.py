"""Tells the server when the function of a task starts, so that its attempt and its time limit count from then.

Most tasks need no request: they start as soon as they are claimed, or their outcome arrives as soon as the start would.
"""

import asyncio
import logging
from collections.abc import Callable

from ..app import Codeq
from ..attempts import LEASE_LOST, save_request
from ..calls import Request, post
from ..convert import dump
from ..errors import Error, Refused
from ..task import Task

log = logging.getLogger("codeq")

STARTED = "celery.started"
"""The name of the *mark* in the saved state of a task: the attempt that was acknowledged before its end."""
REPORT_AFTER = 0.02
"""Time in seconds between a start and its report."""
DEFER_AFTER = 0.1
"""Time in seconds after which a task that was claimed for a free slot counts as prefetched, for example under a `rate_limit`."""
LIMIT_AFTER = 0.5
"""Time in seconds by which the time limit at the server follows that in the pool, so that the pool ends the attempt."""


class Start:
    """The start of one attempt. It belongs to the event loop of its holder."""

    def __init__(self, client: Codeq, task: Task, *, is_prefetched: bool) -> None:
        """`client` has a worker's token."""
        self._client, self._task, self._is_prefetched = client, task, is_prefetched
        self._timers: list[asyncio.TimerHandle] = []
        self._last: asyncio.Task[None] | None = None

    def defer_unless_begun(self, is_waiting: Callable[[], bool | None]) -> None:
        """Reports a task that `is_waiting` for its start after a short time. `None` asks for another check."""

        def check() -> None:
            if (waits := is_waiting()) is None:
                self.defer_unless_begun(is_waiting)
            elif waits:
                self._is_prefetched = True
                self._send(self._request(has_started=False))

        if not self._is_prefetched:
            self._timers = [asyncio.get_running_loop().call_later(DEFER_AFTER, check)]

    def begin(self, *, is_marked: bool) -> None:
        """Reports the start, unless the server assumes it. The mark is such a report too."""
        self._cancel_timers()
        if is_marked:
            self._after(
                REPORT_AFTER, lambda: save_request(self._task.id, self._task.lease_token, STARTED, dump(self._task.attempts))
            )
        elif self._is_prefetched:
            self._after(REPORT_AFTER, self._request)
        if limit := self._task.attempt_timeout:
            self._after(min(LIMIT_AFTER, limit / 2), self._request)

    def close(self) -> None:
        """Sends nothing more."""
        self._cancel_timers()

    def _cancel_timers(self) -> None:
        for timer in self._timers:
            timer.cancel()
        self._timers = []

    def _after(self, seconds: float, request: Callable[[], Request]) -> None:
        self._timers.append(asyncio.get_running_loop().call_later(seconds, lambda: self._send(request())))

    def _request(self, *, has_started: bool = True) -> Request:
        body = dump({"leaseToken": self._task.lease_token, "started": has_started})
        return post(f"tasks/{self._task.id}/start", body, is_urgent=True)

    def _send(self, request: Request) -> None:
        self._last = asyncio.create_task(self._send_after(self._last, request))

    async def _send_after(self, earlier: asyncio.Task[None] | None, request: Request) -> None:
        if earlier:
            await earlier
        try:
            await self._client._transport.adrive(self._client._calls.call(request))
        except Error as error:
            # The outcome can overtake the report.
            if not isinstance(error, Refused) or error.code not in LEASE_LOST:
                log.error("task %s: the server has not recorded its start: %s", self._task.id, error)

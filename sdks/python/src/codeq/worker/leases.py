"""Extends each lease after a third of the length that the server has granted, and retries until that succeeds.

A lease counts as lost if the server says so, or if it could not be extended within nine tenths of its length. One that lasts
until the time limit of its attempt needs no extension, so that limit ends it instead.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .. import attempts
from ..batching import BATCH_MAX
from ..errors import Error
from ..job import Interruption, Job

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

ANSWER_MIN = 1.0
"""Time in seconds that the server has to answer an extension, however short the lease is."""


@dataclass(eq=False)
class Held:
    """A task with its lease. Times are those of the monotonic clock."""

    job: Job
    received: float
    since: float
    """When the lease was granted or extended last."""
    length: float
    interrupt: Callable[[Job, Interruption], None] | None
    """Asks the function to stop. `None` after the function has ended."""
    is_asking: bool = False
    """Whether an extension is in flight."""
    limit_at: float = math.inf
    """When the worker ends the attempt because of its `attempt_timeout`."""
    earlier_end: float = 0
    """The latest end of the lease before its last extension. A slow answer makes that extension seem to shorten it."""

    def lasts_until_limit(self) -> bool:
        """Whether the attempt ends before its lease."""
        return max(self.earlier_end, self.since + self.length) >= self.limit_at


class Leases:
    """The leases of a worker."""

    def __init__(self, app: Codeq, length: float) -> None:
        """`length` is the length in seconds that extensions ask for."""
        self._app, self._length = app, length
        self._held: set[Held] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._calls: set[asyncio.Task[None]] = set()

    def add(self, claimed: list[Held]) -> None:
        """Keeps the leases of a claim, each until `remove`."""
        self._held.update(claimed)
        self._check_soon(min(held.length for held in claimed))

    def remove(self, held: Held) -> None:
        """Stops extending a lease."""
        self._held.discard(held)

    def close(self) -> None:
        """Stops extending all leases."""
        self._held.clear()
        if self._timer:
            self._timer.cancel()
        for call in self._calls:
            call.cancel()

    def _check_soon(self, length: float) -> None:
        loop = asyncio.get_running_loop()
        when = loop.time() + min(max(length / 12, 0.02), 5)
        if self._timer is None or when < self._timer.when():
            if self._timer:
                self._timer.cancel()
            self._timer = loop.call_at(when, self._check)

    def _check(self) -> None:
        self._timer = None
        now, due = time.monotonic(), []
        for held in list(self._held):
            age = now - held.since
            if age >= held.length * 0.9 and not held.lasts_until_limit():
                self._lose(held, "the worker could not extend it in time")
            elif age >= held.length / 3 and not held.is_asking:
                held.is_asking = True
                due.append(held)
        for start in range(0, len(due), BATCH_MAX):
            call = asyncio.create_task(self._extend(due[start : start + BATCH_MAX]))
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
        if self._held:
            self._check_soon(min(held.length for held in self._held))

    async def _extend(self, batch: list[Held]) -> None:
        sent = time.monotonic()
        limit = max(min(held.length for held in batch) / 3, ANSWER_MIN)
        answers: list[attempts.Extended | Error]
        try:
            flow = attempts.extend(self._app._calls, [held.job.task for held in batch], self._length, limit)
            answers = await self._app._transport.adrive(flow)
        except Error as error:
            answers = [error] * len(batch)
        finally:
            for held in batch:
                held.is_asking = False
        for held, answer in zip(batch, answers, strict=True):
            if held not in self._held:
                continue
            if isinstance(answer, attempts.Extended):
                held.earlier_end = max(held.earlier_end, held.since + held.length)
                held.since, held.length = sent, answer.lease
                self._check_soon(held.length)
                if answer.cancel_requested and held.interrupt:
                    held.interrupt(held.job, Interruption.CANCELLED)
            elif answer.code in attempts.LEASE_LOST:
                self._lose(held, str(answer))

    def _lose(self, held: Held, why: str) -> None:
        self.remove(held)
        if held.interrupt:
            log.warning("task %s: the lease is lost: %s", held.job.id, why)
            held.interrupt(held.job, Interruption.LEASE_LOST)

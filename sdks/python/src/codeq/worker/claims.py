"""Claims tasks for the free slots, and ends the claims without losing an answer.

A proxy need not pass on that a connection was closed, so an aborted claim can still lease tasks that no worker runs. Claims are
therefore short, and a stop waits for their answers.
"""

import asyncio
import contextlib
import itertools
import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .. import attempts
from ..attempts import CLAIM_MAX, LARGE_CLAIM_MAX
from ..calls import pause, pause_after_loss
from ..errors import Error, OutcomeUnknown, Refused
from ..function import Many, TaskFunction
from ..hooks import Event, emit
from ..task import Task
from .slots import Slots

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

QUEUES_MAX = 100
"""Limit of the server for the queues in a claim."""
CLAIMERS_MAX = 4
SHORT_WAIT = 0.5
LONG_WAIT = 2.0
"""Times in seconds that a claim waits at the server."""
IDLE_AFTER = 5.0
"""Time in seconds without a task after which claims are long."""


@dataclass(frozen=True)
class Group:
    """Queues that one claim names. A function that takes many tasks has a group of its own."""

    queues: list[str]
    many: Many | None = None


class Claims:
    """The claims of a worker. With several groups they take turns, because a waiting claim occupies slots."""

    def __init__(
        self,
        app: Codeq,
        functions: Mapping[str, TaskFunction[..., Any, Any]],
        claimant: attempts.Claimant,
        slots: Slots,
        *,
        hold: Callable[[list[Task]], None],
        start: Callable[[list[Task]], None],
    ) -> None:
        """`hold` gets tasks as they arrive. `start` gets the tasks for one call of a function, together with a slot."""
        self._app, self._claimant, self._slots, self._hold, self._start = app, claimant, slots, hold, start
        single = [queue for queue, function in functions.items() if function.many is None]
        self._groups = [Group(single[first : first + QUEUES_MAX]) for first in range(0, len(single), QUEUES_MAX)]
        self._groups += [Group([queue], function.many) for queue, function in functions.items() if function.many]
        self._turns = itertools.cycle(self._groups)
        self._empty = 0
        """Number of consecutive claims without a task."""
        self._active_at = time.monotonic()
        self._is_outage = False
        self._ended = asyncio.Event()

    def start(self) -> list[asyncio.Task[None]]:
        """Starts the loops that claim. They end if an operator drains the worker. One fails if a claim is `Refused`."""
        count = min(-(-self._claimant.slots // CLAIM_MAX), CLAIMERS_MAX)
        return [asyncio.create_task(self._run()) for _ in range(count)]

    def end(self) -> None:
        """Lets the loops end as soon as their open claims have."""
        self._ended.set()
        self._slots.close()

    async def _run(self) -> None:
        failures, size = 0, CLAIM_MAX
        while not self._ended.is_set():
            group = next(self._turns)
            count = await self._slots.take(1 if group.many else min(size, self._claimant.slots))
            if not count:
                return
            calls: list[list[Task]] = []
            rest = 0.0
            try:
                # After a failure, a claim without a wait shows at once that the outage is over.
                wait = 0 if failures else self._wait()
                if group.many:
                    calls = await self._gather(group, group.many, wait)
                else:
                    calls = [[task] for task in await self._claim(group, count, wait)]
                    size = _next_size(count, len(calls))
                failures = 0
                self._note_outage(None)
            except Refused as refusal:
                if refusal.code != attempts.DRAINING:
                    raise
                if not self._ended.is_set():
                    log.info("an operator drains this worker; it claims no more tasks, and ends when its running tasks have")
                    self.end()
            except Error as error:
                failures += 1
                rest = pause(failures) if error.definite else pause_after_loss(failures, len(self._app._calls.endpoints))
                # A single lost answer is not an outage. The next attempt shows whether a server is available.
                if failures > 1 or not isinstance(error, OutcomeUnknown):
                    self._note_outage(error)
            finally:
                self._slots.give(count - len(calls))
            for tasks in calls:
                self._start(tasks)
            if rest:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._ended.wait(), rest)

    def _wait(self) -> float:
        if len(self._groups) > 1:
            # An empty group must not delay a busy one. When all are empty, a round takes `SHORT_WAIT`.
            return 0 if self._empty < len(self._groups) else SHORT_WAIT / len(self._groups)
        return SHORT_WAIT if time.monotonic() - self._active_at < IDLE_AFTER else LONG_WAIT

    async def _claim(self, group: Group, count: int, wait: float) -> list[Task]:
        flow = attempts.claim(self._app._calls, self._claimant, group.queues, count=count, wait=round(wait, 3), stop=self._ended)
        tasks = await self._app._transport.adrive(flow)
        self._empty += 1
        if tasks:
            self._empty, self._active_at = 0, time.monotonic()
            self._hold(tasks)
        return tasks

    async def _gather(self, group: Group, many: Many, wait: float) -> list[list[Task]]:
        """Claims the tasks for one call of a function that takes many."""
        tasks = await self._claim(group, min(many.size, CLAIM_MAX), wait)
        until = time.monotonic() + many.linger
        while 0 < len(tasks) < many.size and not self._ended.is_set():
            left = max(until - time.monotonic(), 0)
            try:
                more = await self._claim(group, min(many.size - len(tasks), CLAIM_MAX), min(left, SHORT_WAIT))
            except Error:
                break  # The tasks so far still run. The next claim meets the error again.
            tasks += more
            if not more and time.monotonic() >= until:
                break
        return [tasks] if tasks else []

    def _note_outage(self, error: Error | None) -> None:
        if self._is_outage == (error is not None) or self._ended.is_set():
            return
        self._is_outage = error is not None
        if error:
            log.warning("no server accepts claims: %s", error)
        else:
            log.info("a server accepts claims again")
        emit(self._app.hooks, Event("outage" if error else "recovered", error=error))


def _next_size(count: int, received: int) -> int:
    """Returns the number of slots that the next claim may take. Claims grow while they return full."""
    return max(CLAIM_MAX, min(2 * count if received == count else received, LARGE_CLAIM_MAX))

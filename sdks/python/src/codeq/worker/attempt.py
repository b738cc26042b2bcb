"""The attempts of one run of a worker: from the claim, through the function, to the server's answer to the outcome."""

import asyncio
import logging
import math
import time
from collections.abc import Coroutine, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .. import attempts
from ..attempts import Report
from ..calls import pause
from ..capacity import Waiting, margin
from ..errors import NO_CAPACITY, Error, Refused
from ..execution import Outcome, failure, release_for_capacity
from ..function import TaskFunction
from ..hooks import Event, EventKind, emit
from ..http.waiting import resolve
from ..job import Interruption, Job, Stopped
from ..task import Task
from .leases import Held, Leases
from .logs import FINISH_MAX, Logs
from .reports import Reports
from .runner import Call, Runner
from .settings import Settings
from .slots import Slots

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

AFTER_LOSS = 5.0
"""Longest time in seconds that a function can continue after its lease was lost."""
REPORT_MARGIN = 0.25
"""Time in seconds before its `attempt_timeout` at which an attempt fails, so that the server still accepts the reason."""
UNREPORTED_PER_SLOT = 4
"""Number of ended calls per slot whose outcomes may be on their way. Beyond it, a slot waits for its report."""
NOT_ABOUT_REPORT = attempts.LEASE_LOST.union(NO_CAPACITY)
"""The codes of refusals that the content of a report has not caused."""


class TimeLimitExceeded(Exception):
    """An attempt has reached its time limit."""


@dataclass
class Summary:
    """The number of tasks that a worker processed, by outcome."""

    completed: int = 0
    failed: int = 0
    """Tasks that ended without a result."""
    retried: int = 0
    """Failed attempts that are retried."""
    released: int = 0
    """Tasks that were returned without counting the attempt."""
    lost: int = 0
    """Tasks whose outcome the server did not accept. Another worker repeats them."""


class Occupied:
    """A slot that a call occupies. It is free when both the runner and the worker have left it."""

    def __init__(self, slots: Slots) -> None:
        """Both are in it."""
        self._slots, self._users = slots, 2

    def leave(self) -> None:
        """Notes that one of the two has left."""
        self._users -= 1
        if not self._users:
            self._slots.give()


class Attempts:
    """The tasks that a worker holds."""

    def __init__(
        self, app: Codeq, functions: Mapping[str, TaskFunction[..., Any, Any]], settings: Settings, runner: Runner, summary: Summary
    ) -> None:
        """Counts the outcomes in `summary`."""
        self._app, self._functions, self._settings, self._runner, self._summary = app, functions, settings, runner, summary
        self.slots = Slots()
        self.open: set[asyncio.Task[None]] = set()
        """One task for each call whose outcomes are not reported yet, and for each such failure by a time limit."""
        self.calls: set[Call] = set()
        """The calls whose functions run."""
        self.last_claims: asyncio.Task[None] | None = None
        """From the stop on: waits for the answers to the open claims. Their tasks are returned without a call."""
        self._leases = Leases(app, settings.lease)
        self._logs = Logs(app)
        self._reports = Reports(app)
        self._held: dict[int, Held] = {}
        """By the identity of the claimed task: a task whose lease was lost can be claimed again."""
        self._releases = 0
        """Number of consecutive calls that returned their tasks."""

    def hold(self, tasks: list[Task]) -> None:
        """Keeps the leases of claimed tasks."""
        now = time.monotonic()
        claimed = {id(task): Held(Job(task, self._app, self._logs.add), now, now, task.lease, Job.interrupt) for task in tasks}
        self._held.update(claimed)
        self._leases.add(list(claimed.values()))

    def start(self, tasks: list[Task]) -> None:
        """Processes held tasks in one call, and then frees their slot."""
        self._begin(self._process([self._held[id(task)] for task in tasks]))

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        running = asyncio.create_task(work)
        self.open.add(running)
        running.add_done_callback(self.open.discard)
        return running

    def interrupt_all(self) -> None:
        """Tells the running functions that the worker stops."""
        for call in self.calls:
            for job in call.jobs:
                self._interrupt(call, job, Interruption.STOPPING)

    def abort_all(self) -> None:
        """Aborts the running functions, because the worker stops."""
        for call in list(self.calls):
            self._give_up(call, [Outcome(None, Stopped()) for _ in call.jobs])

    def close(self) -> None:
        """Gives up all tasks."""
        self.abort_all()
        for running in self.open:
            running.cancel()
        self._logs.close()
        self._reports.close()
        self._leases.close()
        for held in self._held.values():
            log.error("task %s: the outcome is lost: the worker has stopped before the server answered", held.job.id)
            self._note("lost", held, None, 0)

    # The function

    async def _process(self, group: list[Held]) -> None:
        slot = Occupied(self.slots)
        jobs = [held.job for held in group]
        call = Call(self._functions[jobs[0].task.queue], jobs, asyncio.get_running_loop().create_future(), slot.leave)
        outcomes = await self._call(call, group)
        ended = time.monotonic()
        for held in group:
            held.interrupt = None
        # The next claim may return a released task at once, so its slot rests.
        must_rest = outcomes is not None and all(each.report is None and not each.delay for each in outcomes)
        self._releases = self._releases + 1 if must_rest else 0
        is_kept = must_rest or len(self.open) > self._settings.concurrency * (1 + UNREPORTED_PER_SLOT)
        if not is_kept:
            slot.leave()
        settling = [
            call.timed_out.get(held.job) or self._settle(held, outcomes[place] if outcomes else None, ended)
            for place, held in enumerate(group)
        ]
        await (settling[0] if len(settling) == 1 else asyncio.gather(*settling))
        if is_kept:
            asyncio.get_running_loop().call_later(pause(self._releases) if must_rest else 0, slot.leave)

    async def _call(self, call: Call, group: list[Held]) -> list[Outcome] | None:
        """Runs the function. Returns `None` if it was aborted because each task has lost its lease or reached its time limit."""
        jobs = call.jobs
        if self.last_claims:
            return [Outcome(None) for _ in jobs]
        if limit := self._settings.time_limit:
            for job in jobs:
                job._deadline = time.monotonic() + limit - margin(limit)
        try:
            self._runner.start(call)
        except Exception as error:
            log.exception("task %s is returned, because its function cannot be started", jobs[0].id)
            call.vacate()
            return [Outcome(None, error) for _ in jobs]
        for held in group:
            held.interrupt = lambda job, reason: self._interrupt(call, job, reason)
        timers = [self._set_timer(call, held) for held in group if self._settings.time_limit or held.job.task.attempt_timeout]
        self.calls.add(call)
        try:
            return await call.outcomes
        finally:
            self.calls.discard(call)
            for timer in timers:
                timer.cancel()

    def _set_timer(self, call: Call, held: Held) -> asyncio.TimerHandle:
        """Makes an attempt fail at the limit of the worker or at that of its task, whichever comes first."""
        own, of_task = self._settings.time_limit or math.inf, held.job.task.attempt_timeout or math.inf
        held.limit_at = held.received + of_task - min(of_task / 10, REPORT_MARGIN)
        left, limit = min((own, own), (held.limit_at - time.monotonic(), of_task))
        return asyncio.get_running_loop().call_later(left, self._time_out, call, held, limit)

    def _time_out(self, call: Call, held: Held, limit: float) -> None:
        """Fails one attempt. The function continues for the other tasks of its call."""
        if not call.outcomes.done():
            outcome = failure(held.job.task, TimeLimitExceeded(f"the attempt has reached its time limit of {limit:g} s"))
            held.interrupt = None
            call.timed_out[held.job] = self._begin(self._settle(held, outcome, time.monotonic()))
            self._interrupt(call, held.job, Interruption.TIMED_OUT)

    def _interrupt(self, call: Call, job: Job, reason: Interruption) -> None:
        job.interrupt(reason)
        self._runner.interrupt(call, job, reason)
        if len(call.timed_out) == len(call.jobs):
            self._give_up(call, None)
        elif all(each in call.timed_out or each.interruption is Interruption.LEASE_LOST for each in call.jobs):
            asyncio.get_running_loop().call_later(min(job.task.lease / 2, AFTER_LOSS), self._give_up, call, None)

    def _give_up(self, call: Call, outcomes: list[Outcome] | None) -> None:
        if not call.outcomes.done():
            resolve(call.outcomes, outcomes)
            self._runner.abort(call)

    # The outcome

    async def _settle(self, held: Held, outcome: Outcome | None, ended: float) -> None:
        task = held.job.task
        kind: EventKind = "lost"
        if outcome and isinstance(outcome.error, Stopped):
            outcome = self._after_stop(task, outcome.error)
        error = outcome.error if outcome else None
        if last_lines := self._logs.finish(held.job):
            # The outcome must still reach the server within the `attempt_timeout`.
            left = held.received + (task.attempt_timeout or math.inf) - time.monotonic()
            await asyncio.wait([last_lines], timeout=min(FINISH_MAX, left / 2))
        try:
            if outcome is None:
                log.error("task %s: the function was given up, because its lease is lost", task.id)
            elif outcome.report is None:
                await self._release(task, outcome.delay)
                kind = "released"
            else:
                kind, refusal = await self._report(task, outcome.report)
                error = error or refusal
        except Exception as failed:
            log.error("task %s: the outcome is lost: %s", task.id, failed, exc_info=not isinstance(failed, Error))
            error = error or failed
        self._leases.remove(held)
        del self._held[id(task)]
        self._note(kind, held, error, ended - held.received)

    def _after_stop(self, task: Task, stopped: Stopped) -> Outcome:
        if not self._settings.count_interrupted:
            return Outcome(None)
        return failure(task, stopped, Report(task, error="the worker has stopped before the function finished", retry=True))

    async def _release(self, task: Task, delay: float) -> None:
        if self.last_claims:
            await asyncio.wait([self.last_claims])  # Otherwise one of them would get the task again.
        await self._app._transport.adrive(attempts.release(self._app._calls, task, delay))

    async def _report(self, task: Task, report: Report) -> tuple[EventKind, Refused | None]:
        waiting = Waiting(self._app._calls, task)
        settled, refusal = await self._reports.send(report, waiting), None
        if isinstance(settled, Refused) and settled.code not in NOT_ABOUT_REPORT and settled.problem.status != 401:
            # Without a report, the task would be repeated after its lease and refused again. The refusal becomes its error.
            refusal, reason = settled, f"{settled}: {report.error}" if report.error else str(settled)
            report = Report(task, error=reason, retry=report.is_retry or refusal.problem.status >= 500)
            failure(task, refusal, report)
            settled = await self._reports.send(report, waiting)
            if isinstance(settled, Refused) and settled.code in attempts.LEASE_LOST:
                return "failed", refusal  # The server has ended the task with its refusal.
        if isinstance(settled, Refused) and settled.code in NO_CAPACITY:
            await self._release(task, release_for_capacity(task, settled).delay)
            return "released", None
        if isinstance(settled, Error):
            raise settled
        if settled.status == "COMPLETED":
            log.info("task %s of the queue %s is completed", task.id, task.queue)
            return "completed", None
        if settled.status != "requeued":
            return "failed", refusal
        if report.delay and settled.delay < report.delay - 1:
            log.warning("task %s: the server retries it after %g s instead of %g s", task.id, settled.delay, report.delay)
        return "retried", refusal

    def _note(self, kind: EventKind, held: Held, error: BaseException | None, duration: float) -> None:
        setattr(self._summary, kind, getattr(self._summary, kind) + 1)
        if self._app.hooks:
            emit(self._app.hooks, Event(kind, held.job.task, error, duration))

"""One call of a task function, from the payloads to the outcomes. Threads, processes and the test mode share it.

Whatever the function, its type hints or a middleware raise becomes an outcome, and is logged with its traceback.
"""

import inspect
import logging
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from . import capacity
from .attempts import Report
from .calls import Flow
from .causes import describe
from .convert import Mismatch
from .dependencies import OmittedResults, has_omitted
from .errors import Error
from .hooks import Middleware
from .job import Fail, Job, Release, Retry, Stopped
from .options import seconds
from .task import Task

if TYPE_CHECKING:
    from .function import TaskFunction

log = logging.getLogger("codeq")

RESULT_MAX = 3 << 20
"""Highest value of the server's `limits.maxResultBytes`. A larger result is not sent."""
DELAY_MAX = timedelta(days=3650)
"""Default of the server's `queue.maxDelay`. A longer delay is not sent: the refusal would replace the function's error."""


@dataclass
class Outcome:
    """How an attempt has ended."""

    report: Report | None
    """What the server is told. Without a report, the task is returned."""
    error: BaseException | None = None
    delay: float = 0
    """Time in seconds until workers can get a returned task."""


class Execution:
    """Calls a function for one job, or for several if it takes many tasks."""

    def __init__(self, function: TaskFunction[..., Any, Any], jobs: Sequence[Job], middleware: Sequence[Middleware]) -> None:
        """Nothing runs before `run` or `arun`, which the caller calls in the context of the first job."""
        self.function = function
        self.jobs = jobs
        self.is_aborted = False
        """Whether the worker no longer waits for the outcomes."""
        self._middleware = middleware
        self._valid: list[Job] = []
        self._outcomes: dict[Job, Outcome] = {}

    def run(
        self, finish: Callable[[Coroutine[Any, Any, Any]], Any], caught: tuple[type[BaseException], ...] = (BaseException,)
    ) -> list[Outcome]:
        """Calls the function. `finish` runs a coroutine that it returns, for example through a plain decorator."""
        value = None
        try:
            if lacking := self._lacking_results():
                self.function.app._transport.drive(self._fetch_results(lacking))
            if (arguments := self._arguments()) is not None:
                with self._surrounded():
                    value = self.function.function(**arguments)
                    if inspect.iscoroutine(value):
                        coroutine, value = value, None
                        value = finish(coroutine)
                self._returned(value)
        except caught as error:
            self._raised(error)
        return [self._outcomes[job] for job in self.jobs]

    async def arun(self, call: Callable[..., Coroutine[Any, Any, Any]]) -> list[Outcome]:
        """Awaits `call`, which is the function or a wrapper of it."""
        value = None
        try:
            if lacking := self._lacking_results():
                await self.function.app._transport.adrive(self._fetch_results(lacking))
            if (arguments := self._arguments()) is not None:
                with self._surrounded():
                    value = await call(**arguments)
                self._returned(value)
        except GeneratorExit:
            raise
        except BaseException as error:
            self._raised(error)
        return [self._outcomes[job] for job in self.jobs]

    def _lacking_results(self) -> list[Job]:
        return [job for job in self.jobs if job.task.depends_on and has_omitted(job.task)]

    def _fetch_results(self, jobs: Sequence[Job]) -> Flow[None]:
        """Fetches the omitted results of `jobs`. Fails the attempts for which that fails, and returns interrupted tasks."""
        for job in jobs:
            try:
                yield from OmittedResults(job).fetch()
            except Error as error:
                if not job.interruption:
                    reason = f"cannot fetch the results of the dependencies: {error}"
                    self._outcomes[job] = failure(job.task, error, Report(job.task, error=reason, retry=True))
        for job in self.jobs:
            if job.interruption or self.is_aborted:
                self._outcomes.setdefault(job, Outcome(None))

    def _arguments(self) -> dict[str, Any] | None:
        """Converts the payloads and fails the tasks with invalid ones. Returns `None` if no task is left."""
        converted = []
        for job in self.jobs:
            if job in self._outcomes:
                continue
            try:
                converted.append(self.function.parameters.arguments(job.task.payload))
                self._valid.append(job)
            except Mismatch as mismatch:
                self._outcomes[job] = failure(job.task, mismatch, Report(job.task, error=f"invalid payload: {mismatch}"))
        if not converted:
            return None
        if self.function.many is None:
            return converted[0]
        for job in self.jobs:
            job.group = self._valid
        return {name: [each[name] for each in converted] for name in converted[0]}

    def _surrounded(self) -> AbstractContextManager[object]:
        if not self._middleware:
            return nullcontext()
        with ExitStack() as stack:
            for each in self._middleware:
                stack.enter_context(each.around_handler(self.jobs[0]))
            return stack.pop_all()

    def _returned(self, value: Any) -> None:
        if self.function.many is None or value is None:
            values = [value] * len(self._valid)
        elif len(values := list(value)) != len(self._valid):
            raise TypeError(f"the function returned {len(values)} results for {len(self._valid)} payloads")
        for job, each in zip(self._valid, values, strict=True):
            is_failure = self.function.many is not None and isinstance(each, Exception)
            self._outcomes[job] = _failed(job, each) if is_failure else self._completed(job, each)

    def _completed(self, job: Job, value: object) -> Outcome:
        try:
            result = self.function.parameters.result_text(value)
        except Exception as error:
            return failure(job.task, error, Report(job.task, error=f"cannot convert the result to JSON: {_text(error)}"))
        if len(result) > RESULT_MAX:
            refusal = ValueError(f"the result has {len(result)} bytes, more than any server accepts (result_too_large)")
            return failure(job.task, refusal, Report(job.task, error=str(refusal)))
        return Outcome(Report(job.task, result=result, artifacts=job.artifacts))

    def _raised(self, error: BaseException) -> None:
        for job in self.jobs:
            if job not in self._outcomes:
                self._outcomes[job] = Outcome(None) if self.is_aborted else _failed(job, error)


def _failed(job: Job, error: BaseException) -> Outcome:
    task = job.task
    if isinstance(error, Fail):
        return failure(task, error, Report(task, error=_text(error), artifacts=job.artifacts))
    if not isinstance(error, Release) and (refusal := capacity.refusal_in(error)):
        return release_for_capacity(task, refusal)
    if not isinstance(error, (Release, Retry)):
        return failure(task, error)
    delay = None if error.after is None else seconds(error.after)
    if delay is not None:
        if not (isinstance(delay, (int, float)) and delay <= DELAY_MAX.total_seconds()):
            reason = f"invalid delay {delay!r} s, the maximum is {DELAY_MAX.days} days: {_text(error) or type(error).__name__}"
            return failure(task, error, Report(task, error=reason, retry=True))
        delay = max(delay, 0)
    if isinstance(error, Release):
        return Outcome(None, error if isinstance(error, Stopped) else None, delay or 0)
    return failure(task, error, Report(task, error=_text(error), retry=True, delay=delay))


def release_for_capacity(task: Task, refusal: Error) -> Outcome:
    """Logs that the server has no capacity for a request of `task`, and returns the outcome that releases the task."""
    log.warning("task %s is released, because the server has no capacity; the attempt does not count: %s", task.id, refusal)
    return Outcome(None, delay=capacity.RELEASE_DELAY)


def failure(task: Task, error: BaseException, report: Report | None = None) -> Outcome:
    """Logs a failed attempt and returns its outcome. The default report names the exception and asks for a retry."""
    report = report or Report(task, error=f"{type(error).__name__}: {_text(error)}", retry=True)
    # A deliberate outcome has a type and a stack only if it names its cause: `raise Fail("no such user") from error`.
    cause = error.__cause__ if isinstance(error, (Fail, Retry, Release)) else error
    if cause is not None:
        report.add_cause(describe(error, cause))
    is_expected = isinstance(error, Retry) and task.attempts < task.max_attempts
    log.log(
        logging.WARNING if is_expected else logging.ERROR,
        "task %s of the queue %s, attempt %d of %d failed: %s",
        *(task.id, task.queue, task.attempts, task.max_attempts, report.error),
        exc_info=error if error.__traceback__ and not is_expected else None,
    )
    return Outcome(report, error)


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "(the exception has no readable message)"

"""The life of a worker: its start, its event loop and its stop.

**Stopping** has three phases. First the worker claims no more tasks, and running functions can finish. Then it asks the
remaining functions to stop. Finally it aborts them, and returns their tasks or, with `count_interrupted`, fails their attempts.
The worker extends leases during all phases.
If an operator **drains** the worker, the first phase has no time limit until the worker is also stopped.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import dataclasses
import logging
import threading
from collections.abc import Collection, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Any, Unpack

from .. import local_workers
from ..attempts import Claimant
from ..errors import Error, Refused
from ..function import TaskFunction
from . import schedules, signals
from .attempt import Attempts, Summary
from .claims import Claims
from .identity import worker_header
from .processes import Processes, recipe_for
from .runner import Runner
from .settings import Settings
from .threads import Threads

if TYPE_CHECKING:
    from ..app import Codeq, WorkerOptions

log = logging.getLogger("codeq")

CLAIM_END = 5.0
"""Time in seconds for which a stopping worker waits for the answers to its open claims."""
REPORT_END = 5.0
"""Time in seconds for which it waits for the answers to its last reports."""
SCHEDULE_ADVICE = (
    "a worker with declared schedules needs a token that can both set schedules and claim tasks: give it the application.token of "
    "`codeq credentials create`, or a producer's token with auth.allowProducerAsWorker at the server, or declare the schedules "
    "only in a producer, which calls app.schedules.set_declared()"
)


class Worker:
    """Processes tasks. Created by `Codeq.worker`.

    `run` blocks, `arun` is its asyncio version, and `with app.worker():` processes tasks in the background during the block.
    `async with app.worker():` does so in the running event loop, so that functions can use the connections of that loop.
    """

    def __init__(
        self,
        app: Codeq,
        functions: dict[str, TaskFunction[..., Any, Any]],
        settings: Settings | None = None,
        **options: Unpack[WorkerOptions],
    ) -> None:
        """See `Codeq.worker`. `options` replace those of `settings`."""
        settings = dataclasses.replace(settings or Settings(), **options)
        self.summary = Summary()
        self._app, self._functions, self._settings = app, functions, settings
        self._recipe = recipe_for(app, functions) if settings.processes else None
        self._drain = settings.drain
        self._attempts: Attempts | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._draining, self._hurrying = asyncio.Event(), asyncio.Event()
        self._stops = 0
        self._lock = threading.RLock()  # A signal handler may call `stop`.
        self._background: threading.Thread | None = None
        self._task: asyncio.Task[None] | None = None
        self._error: Exception | None = None
        """Why the worker in the background ended by itself."""

    def run(self) -> Summary:
        """Processes tasks until `stop` is called, the process receives SIGINT or SIGTERM, or an operator drains the worker.

        After the first signal, the worker finishes running tasks. After the second one, it returns them. Signals are handled only
        in the main thread. Raises `Refused` if the server refuses the worker, for example because of its token.
        """
        # Unlike `asyncio.run`, this survives `sys.exit` in a coroutine and does not wait for one that ignores its cancellation.
        loop = asyncio.new_event_loop()
        main = loop.create_task(self.arun())
        try:
            with signals.handled(lambda: loop.call_soon_threadsafe(self._on_signal)):
                while True:
                    try:
                        return loop.run_until_complete(main)
                    except SystemExit:
                        if not (self._attempts and any(call.function.is_async for call in self._attempts.calls)):
                            raise
                        log.exception("a coroutine has called sys.exit; the worker continues")
        finally:
            _close(loop, main)

    def _on_signal(self) -> None:
        count = len(self._attempts.calls) if self._attempts else 0
        if self._stops == 0:
            log.info("stopping; %d running tasks have %g s to finish. Send the signal again to return them", count, self._drain)
        self.stop()

    def stop(self, drain: float | None = None) -> None:
        """Stops the worker; callable from any thread. A second call asks running functions to stop at once.

        `drain` replaces the time that running functions have to finish.
        """
        with self._lock:
            self._stops += 1
            if drain is not None:
                self._drain = drain
            loop, event = self._loop, self._draining if self._stops == 1 else self._hurrying
        if loop:
            with contextlib.suppress(RuntimeError):  # The loop is closed: the worker has ended.
                loop.call_soon_threadsafe(event.set)

    def __enter__(self) -> Worker:
        """Processes tasks in a background thread until the block ends."""

        def run(registration: contextlib.ExitStack) -> None:
            with registration, self._keeping_error():
                self.run()

        # The context can select the token.
        context = contextvars.copy_context()
        self._background = threading.Thread(
            target=run, args=[self._register(None)], name="codeq-worker", daemon=True, context=context
        )
        self._background.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Stops the worker and waits for running functions. Raises `Refused` if the server refused the worker."""
        if not self._stops:
            self.stop()
        self.join()
        if self._error and error is None:
            raise self._error

    async def __aenter__(self) -> Worker:
        """Processes tasks in the running event loop until the block ends."""

        async def run(registration: contextlib.ExitStack) -> None:
            with registration, self._keeping_error():
                await self.arun()

        self._task = asyncio.create_task(run(self._register(asyncio.get_running_loop())), name="codeq-worker")
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """The asyncio version of `__exit__`. A cancellation of the wait returns the running tasks."""
        assert self._task
        if not self._stops:
            self.stop()
        await self._task
        if self._error and error is None:
            raise self._error

    def _register(self, loop: asyncio.AbstractEventLoop | None) -> contextlib.ExitStack:
        """Makes the worker known to test servers until the result is closed. A block does so before its first statement."""
        return local_workers.register(self._app, self._functions, loop)

    @contextlib.contextmanager
    def _keeping_error(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            log.error("the worker has ended: %s", error, exc_info=not isinstance(error, Error))
            self._error = error

    @property
    def has_ended(self) -> bool:
        """Whether a worker in the background has ended."""
        if self._task:
            return self._task.done()
        return self._background is not None and not self._background.is_alive()

    def join(self) -> None:
        """Waits until a worker in a background thread has stopped."""
        if self._background:
            self._background.join()

    async def arun(self) -> Summary:
        """Processes tasks until `stop` is called or the worker is drained. A cancellation returns the running tasks."""
        with self._register(asyncio.get_running_loop()):
            return await self._work()

    async def _work(self) -> Summary:
        app, settings = self._app, self._settings
        with self._lock:
            if self._stops:
                return self.summary
            self._loop, self._draining, self._hurrying = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
        runner: Runner = Processes(self._recipe, settings) if self._recipe else Threads(settings.slots, app.middleware)
        attempts = self._attempts = Attempts(app, self._functions, settings, runner, self.summary)
        claimant = Claimant(settings.instance_name(), settings.concurrency, settings.lease, worker_header(settings.concurrency))
        claims = Claims(app, self._functions, claimant, attempts.slots, hold=attempts.hold, start=attempts.start)
        unit = "processes" if settings.processes else "slots"
        log.info("%s processes tasks of %s with %d %s", claimant.instance, ", ".join(self._functions), claimant.slots, unit)
        claimers = claims.start()
        owner = settings.schedule_owner
        declaring = schedules.keep_owned(app.schedules, owner) if owner else schedules.set_once(app.schedules, self._functions)
        helpers = [asyncio.create_task(runner.open(attempts.slots.give)), asyncio.create_task(declaring)]
        stopped = asyncio.create_task(self._draining.wait())
        drained = asyncio.create_task(_drained(claimers, attempts))
        try:
            watched: set[asyncio.Task[Any]] = {*claimers, *helpers, stopped, drained}
            while not (stopped.done() or drained.done()):
                done, watched = await asyncio.wait(watched, return_when=asyncio.FIRST_COMPLETED)
                if any(task.cancelled() or task.exception() for task in done):
                    break
            await self._shut_down(attempts, claims, claimers, self._drain, settings.stop)
        except asyncio.CancelledError:
            await self._shut_down(attempts, claims, claimers, 0, 0)
            raise
        finally:
            for task in (*claimers, *helpers, stopped, drained):
                task.cancel()
            attempts.close()
            await runner.close()
            app.close()
        for task in (*helpers, *claimers):
            if task.done() and not task.cancelled() and (error := task.exception()):
                if (
                    isinstance(error, Refused)
                    and error.problem.status in (401, 403)
                    and app.schedules._has_declared(self._functions)
                ):
                    raise Refused(dataclasses.replace(error.problem, text=f"{error.problem.text}; {SCHEDULE_ADVICE}")) from error
                raise error
        return self.summary

    async def _shut_down(
        self, attempts: Attempts, claims: Claims, claimers: list[asyncio.Task[None]], drain: float, stop: float
    ) -> None:
        claims.end()
        answered = attempts.last_claims = asyncio.create_task(_all_done(claimers, CLAIM_END))
        hurry = asyncio.create_task(self._hurrying.wait())
        try:
            await _all_done(attempts.open, drain, hurry)
            attempts.interrupt_all()
            await _all_done(attempts.open, stop)
            attempts.abort_all()
            await answered
            await _all_done(attempts.open, max(stop, REPORT_END))
        finally:
            hurry.cancel()
            answered.cancel()


async def _drained(claimers: Collection[asyncio.Task[None]], attempts: Attempts) -> None:
    """Waits until the claims have ended and all outcomes are reported."""
    await asyncio.wait(claimers)
    while attempts.open:
        await asyncio.wait(attempts.open)


async def _all_done(running: Collection[asyncio.Task[None]], timeout: float, hurry: asyncio.Task[Any] | None = None) -> None:
    """Waits until all tasks are done, `hurry` is done or the time is over."""
    if not running:
        return
    everything = asyncio.create_task(asyncio.wait(set(running)))
    try:
        await asyncio.wait([everything, *([hurry] if hurry else [])], timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
    finally:
        everything.cancel()


def _close(loop: asyncio.AbstractEventLoop, main: asyncio.Task[Summary]) -> None:
    """Ends the worker if an exception has left the loop, then what the functions have left behind, then the loop."""
    try:
        if main.cancel():
            loop.run_until_complete(asyncio.wait([main]))
        if left := asyncio.all_tasks(loop):
            for task in left:
                task.cancel()
            loop.run_until_complete(asyncio.wait(left, timeout=1))
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()

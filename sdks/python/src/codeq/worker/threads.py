"""Runs functions in the process of the worker: those with `async def` in its event loop, the others in threads."""

import asyncio
import contextlib
import logging
import queue
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from ..execution import Execution, Outcome
from ..hooks import Middleware
from ..http.waiting import resolve
from ..job import Interruption, Job, context_of
from .django import Django
from .runner import Call

log = logging.getLogger("codeq")

ABANDONED_MAX = 32
"""Number of aborted functions that may still run without occupying a slot. Python cannot end a thread."""
CANCEL_WAIT = 1.0
"""Time in seconds that a cancelled coroutine has for its cleanup, and that a thread has after its time limit before a warning."""


class Threads:
    """A `Runner`. Its threads are daemons: those of `concurrent.futures` would keep a process alive whose function hangs."""

    def __init__(self, slots: int, middleware: Sequence[Middleware]) -> None:
        """Starts no thread before the first call."""
        self._slots = slots
        self._django = Django.if_used()
        self._middleware = middleware
        self._loop = asyncio.get_running_loop()
        self._running: dict[Call, Execution] = {}
        self._coroutines: dict[Call, asyncio.Task[None]] = {}
        self._abandoned: set[Call] = set()
        self._started = self._idle = 0
        self._waiting: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._ended: deque[tuple[Call, list[Outcome]]] = deque()
        self._is_woken = False
        """Whether the loop is about to look at `_ended`. One wake-up serves all threads that end meanwhile."""

    async def open(self, give_slot: Callable[[], None]) -> None:
        """Gives all slots."""
        for _ in range(self._slots):
            give_slot()

    def start(self, call: Call) -> None:
        """Starts a call. Raises `RuntimeError` if the system refuses another thread."""
        context = context_of(call.jobs[0])
        if call.function.is_async:
            execution = Execution(call.function, call.jobs, self._middleware)
            self._coroutines[call] = context.run(self._loop.create_task, self._await(call, execution))
        else:
            if self._idle:
                self._idle -= 1
            else:
                threading.Thread(target=self._work, name=f"codeq-{self._started + 1}", daemon=True).start()
                self._started += 1
            execution = Execution(call.function, call.jobs, [self._django, *self._middleware] if self._django else self._middleware)
            self._waiting.put(lambda: self._hand_back(call, context.run(execution.run, self._finish)))
        self._running[call] = execution

    def interrupt(self, call: Call, job: Job, reason: Interruption) -> None:
        """Does nothing: the function sees the worker's own `job`."""

    def abort(self, call: Call) -> None:
        """Cancels a coroutine. A thread continues, and another one takes its slot."""
        if call not in self._running:
            return
        self._running[call].is_aborted = True
        if coroutine := self._coroutines.get(call):
            # A task that is cancelled before its first step would run none of its code.
            self._loop.call_soon(coroutine.cancel)
            self._loop.call_later(CANCEL_WAIT, self._abandon, call)
        else:
            self._abandon(call)

    async def close(self) -> None:
        """Ends the idle threads, and waits for cancelled coroutines."""
        for _ in range(self._started):
            self._waiting.put(None)
        if self._coroutines:
            await asyncio.wait(self._coroutines.values(), timeout=CANCEL_WAIT)

    def _abandon(self, call: Call) -> None:
        if call not in self._running:
            return
        task = call.jobs[0].id
        if len(self._abandoned) >= ABANDONED_MAX:
            log.error("task %s: the function still runs and keeps its slot, as %d others hang; use processes", task, ABANDONED_MAX)
            return
        self._abandoned.add(call)
        call.vacate()
        if call.timed_out and call not in self._coroutines:
            # The thread has only just been interrupted. It may be about to return, as it does with a coroutine of a Django task.
            self._loop.call_later(CANCEL_WAIT, self._warn_if_running, call)
        else:
            self._warn_if_running(call)

    def _warn_if_running(self, call: Call) -> None:
        if call in self._running:
            task = call.jobs[0].id
            log.warning("task %s: the function still runs, and the worker no longer waits for it; only processes can end it", task)

    async def _await(self, call: Call, execution: Execution) -> None:
        function = call.function.function
        outcomes = await execution.arun(self._django.around(function) if self._django else function)
        del self._coroutines[call]
        self._end(call, outcomes)

    def _end(self, call: Call, outcomes: list[Outcome]) -> None:
        del self._running[call]
        resolve(call.outcomes, outcomes)
        if call in self._abandoned:
            self._abandoned.remove(call)
        else:
            call.vacate()

    def _collect(self) -> None:
        self._is_woken = False
        while self._ended:
            self._idle += 1
            self._end(*self._ended.popleft())

    # In the threads

    def _work(self) -> None:
        while (run := self._waiting.get()) is not None:
            run()
            del run  # An idle thread keeps no payload alive.

    def _finish(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        awaited = self._django.around(lambda: coroutine)() if self._django else coroutine
        return asyncio.run_coroutine_threadsafe(awaited, self._loop).result()

    def _hand_back(self, call: Call, outcomes: list[Outcome]) -> None:
        self._ended.append((call, outcomes))
        if not self._is_woken:
            self._is_woken = True
            with contextlib.suppress(RuntimeError):  # The loop is closed: the worker has returned the task.
                self._loop.call_soon_threadsafe(self._collect)

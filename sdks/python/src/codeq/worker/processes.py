"""The supervisor: runs each call in a worker process, and replaces processes that have crashed, hung or grown.

A process runs one call at a time, so whatever happens to it concerns only the tasks of that call. Processes are spawned,
not forked: they inherit no lock, thread or database connection, and import the application themselves.
"""

import asyncio
import contextlib
import logging
import multiprocessing
import os
import pickle
import signal
import socket
import sys
from collections.abc import Callable, Mapping
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING, Any

from ..calls import pause
from ..errors import WorkerFailed
from ..execution import Outcome, failure
from ..function import TaskFunction
from ..http.waiting import resolve
from ..job import Interruption, Job
from . import child
from .messages import LENGTH, Ended, Failure, Interrupt, Logged, Ready, Start, encode
from .runner import Call
from .settings import Settings

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

EXIT_WAIT = 2.0
"""Time in seconds that an idle process has to end, for example to send its telemetry. Then it is killed."""


class ProcessDied(Exception):
    """The process of a function ended before the function did."""


class RemoteError(Exception):
    """The text of an exception in a worker process: the cause of that exception here, or its stand-in."""


def recipe_for(app: Codeq, functions: Mapping[str, TaskFunction[..., Any, Any]]) -> child.Recipe:
    """Says how a process gets `app`. Raises `ValueError` if it has no factory and is no global variable."""
    modules = list(dict.fromkeys(function.function.__module__ for function in functions.values()))
    root = logging.getLogger()
    return child.Recipe(app._factory or _variable_of(app, modules), modules, list(functions), root.level if root.handlers else None)


def _variable_of(app: Codeq, modules: list[str]) -> tuple[str, str]:
    for module in (*modules, *sys.modules):
        for attribute, value in list(getattr(sys.modules.get(module), "__dict__", {}).items()):
            if value is app:
                return module, attribute
    raise ValueError("worker processes import the application, so it must be a global variable of a module")


class Process:
    """A worker process, and the channel to it."""

    def __init__(self, recipe: child.Recipe) -> None:
        """Starts the process."""
        self._socket, other = socket.socketpair()
        # Unlike a socket of gevent, a connection can be passed to a process.
        with Connection(other.detach()) as theirs, contextlib.ExitStack() as on_failure:
            on_failure.enter_context(self._socket)
            self._process = multiprocessing.get_context("spawn").Process(target=child.main, args=(recipe, theirs), name="codeq")
            self._process.start()
            on_failure.pop_all()
        self.id = self._process.pid or 0
        self.call: Call | None = None
        self.tasks = 0
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    def send(self, message: Start | Interrupt) -> None:
        """Queues a message."""
        assert self._streams
        self._streams[1].write(encode(message))

    async def receive(self) -> Ready | Ended | None:
        """Passes log lines to their jobs until another message arrives. Returns `None` when the process has ended."""
        while isinstance(message := await self._read(), Logged):
            if self.call:
                self.call.jobs[message.place]._add_line(message.line)
        return message

    async def _read(self) -> Ready | Logged | Ended | None:
        self._streams = self._streams or await asyncio.open_connection(sock=self._socket)
        try:
            header = await self._streams[0].readexactly(LENGTH.size)
            message: Ready | Logged | Ended = pickle.loads(await self._streams[0].readexactly(*LENGTH.unpack(header)))
        except asyncio.IncompleteReadError, OSError:
            return None
        return message

    def kill(self) -> None:
        """Kills the process, and the processes that its function has started."""
        with contextlib.suppress(ProcessLookupError, PermissionError):  # The group does not exist yet, or no longer.
            os.killpg(self.id, signal.SIGKILL)
        self._process.kill()

    async def end(self, patience: float) -> str:
        """Asks the process to end, kills it after `patience` seconds, and returns how it has ended."""
        (self._streams[1] if self._streams else self._socket).close()
        loop = asyncio.get_running_loop()
        until = loop.time() + patience
        try:
            while self._process.exitcode is None:
                if loop.time() >= until:
                    self.kill()
                await asyncio.sleep(0.01)
        except asyncio.CancelledError:
            self.kill()
            raise
        status = self._process.exitcode
        return f"ended with status {status}" if status >= 0 else f"was killed by signal {-status} ({signal.strsignal(-status)})"


class Processes:
    """A `Runner`."""

    def __init__(self, recipe: child.Recipe, settings: Settings) -> None:
        """Starts no process before `open`."""
        self._recipe, self._settings = recipe, settings
        self._idle: list[Process] = []
        self._busy: dict[Call, Process] = {}
        self._waiting: list[Call] = []
        """Calls whose slot belongs to a process that has died while it was idle."""
        self._keepers: list[asyncio.Task[None]] = []

    async def open(self, give_slot: Callable[[], None]) -> None:
        """Starts the processes. Raises `WorkerFailed` if one cannot import the application."""
        started = [asyncio.get_running_loop().create_future() for _ in range(self._settings.concurrency)]
        self._keepers = [asyncio.create_task(self._keep(each, give_slot)) for each in started]
        for each in started:
            if why := await each:
                raise WorkerFailed(f"a worker process cannot start: {why}")

    def start(self, call: Call) -> None:
        """Gives a call to an idle process."""
        if not self._idle:
            self._waiting.append(call)
            return
        process = self._busy[call] = self._idle.pop()
        process.call = call
        process.send(Start([job.task for job in call.jobs], call.jobs[0]._deadline))
        for job in call.jobs:
            if job.interruption:
                self.interrupt(call, job, job.interruption)

    def interrupt(self, call: Call, job: Job, reason: Interruption) -> None:
        """Passes the reason on to the process."""
        if process := self._busy.get(call):
            process.send(Interrupt(job.id, reason))

    def abort(self, call: Call) -> None:
        """Kills the process of a call."""
        if process := self._busy.get(call):
            process.kill()
        elif call in self._waiting:
            self._waiting.remove(call)
            call.vacate()

    async def close(self) -> None:
        """Ends all processes."""
        for keeper in self._keepers:
            keeper.cancel()
        await asyncio.gather(*self._keepers, return_exceptions=True)

    async def _keep(self, started: asyncio.Future[str | None], give_slot: Callable[[], None]) -> None:
        """Keeps one process alive. `started` gets the reason why the first one has not started, or `None`."""
        owed: Callable[[], None] | None = give_slot
        failures = 0
        while True:
            process = await self._spawn()
            if isinstance(process, str):
                if not started.done():
                    started.set_result(process)
                    return
                failures += 1
                log.error("a worker process cannot start, and is started again: %s", process)
                await asyncio.sleep(pause(failures + 3))
                continue
            resolve(started, None)
            failures = 0
            try:
                owed = await self._supervise(process, owed)
            finally:
                await process.end(0 if process.call else EXIT_WAIT)

    async def _spawn(self) -> Process | str:
        """Returns a process that is ready, or the reason why there is none."""
        try:
            process = Process(self._recipe)
        except Exception as error:
            return repr(error)
        try:
            return process if await process.receive() else f"process {process.id} {await process.end(EXIT_WAIT)}"
        except asyncio.CancelledError:
            await process.end(0)
            raise

    async def _supervise(self, process: Process, owed: Callable[[], None] | None) -> Callable[[], None] | None:
        """Serves a process until it must be replaced. `owed` frees its slot; the result frees that of its successor."""
        while True:
            self._idle.append(process)
            if self._waiting:
                self.start(self._waiting.pop(0))
            if owed:
                owed()
            ended = await process.receive()
            call = process.call
            if call is None:
                self._idle.remove(process)
                log.error("the idle worker process %d %s, and is replaced", process.id, await process.end(EXIT_WAIT))
                return None
            del self._busy[call]
            owed = call.vacate
            if call.outcomes.done():
                return owed  # The worker has aborted the call, so the process is being killed.
            if not isinstance(ended, Ended):
                died = ProcessDied(f"the worker process {process.id} {await process.end(EXIT_WAIT)}")
                process.kill()  # Its children would continue.
                resolve(call.outcomes, [failure(job.task, died) for job in call.jobs])
                return owed
            process.call = None
            process.tasks += len(call.jobs)
            resolve(call.outcomes, [Outcome(report, _exception(error), delay) for report, error, delay in ended.outcomes])
            most_memory, most_tasks = self._settings.max_memory_mib, self._settings.max_tasks
            if (most_memory and ended.memory_mib > most_memory) or (most_tasks and process.tasks >= most_tasks):
                log.info(
                    "the worker process %d is replaced after %d tasks, with %.0f MiB", process.id, process.tasks, ended.memory_mib
                )
                return owed


def _exception(sent: Failure | None) -> BaseException | None:
    if sent is None:
        return None
    error: BaseException = RemoteError(sent.summary)
    with contextlib.suppress(Exception):  # The stand-in remains if the class cannot be unpickled.
        error = pickle.loads(sent.pickled or b"")
    error.__cause__ = RemoteError(sent.traceback)
    return error

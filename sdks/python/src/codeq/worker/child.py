"""A worker process: imports the application and runs one call at a time. Its supervisor keeps the leases."""

import asyncio
import contextlib
import importlib
import logging
import os
import pickle
import queue
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..causes import stack_of
from ..execution import Execution, Outcome
from ..job import Job, context_of
from ..log_handler import LogHandler
from . import django, signals
from .messages import LENGTH, Ended, Failure, Interrupt, Logged, Ready, Start, encode

if TYPE_CHECKING:
    from ..app import Codeq

LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


@dataclass(frozen=True)
class Recipe:
    """How a new process finds the application."""

    origin: tuple[str, str] | Callable[[], Codeq]
    """The module and the name of its global variable, or a function that builds it."""
    further_modules: list[str]
    """The modules that register the functions."""
    queues: list[str]
    log_level: int | None
    """The level of the supervisor's log, if it has configured one."""


def main(recipe: Recipe, connection: Connection) -> None:
    """Runs calls until the supervisor closes `connection`."""
    # In a group of its own, the process gets no Ctrl-C, and the supervisor can end it with its children.
    os.setpgid(0, 0)
    os.set_inheritable(connection.fileno(), False)
    os.register_at_fork(after_in_child=connection.close)
    # A service manager may signal all processes of the worker. Only the supervisor decides when this one ends.
    with signals.handled(lambda: None):
        with connection:
            app = _load(recipe)
            # Only now: the application may have replaced threads and sockets with those of gevent.
            channel = socket.socket(fileno=os.dup(connection.fileno()))
        channel.setblocking(True)
        os.register_at_fork(after_in_child=lambda: os.close(descriptor) if (descriptor := channel.detach()) >= 0 else None)
        Child(app, channel).serve()


def _load(recipe: Recipe) -> Codeq:
    django.set_up()
    origin = recipe.origin
    app: Codeq = origin() if callable(origin) else getattr(importlib.import_module(origin[0]), origin[1])
    for module in recipe.further_modules:
        importlib.import_module(module)
    if missing := [name for name in recipe.queues if name not in app.tasks]:
        source = repr(origin) if callable(origin) else f"importing {origin[0]}"
        raise LookupError(f"{source} does not register the function of the queue {missing[0]!r}")
    handlers = logging.getLogger().handlers
    # A `LogHandler` alone does not show that the application has configured the log of the process.
    if recipe.log_level is not None and all(isinstance(handler, LogHandler) for handler in handlers):
        logging.basicConfig(level=recipe.log_level, format=LOG_FORMAT, handlers=[logging.StreamHandler(), *handlers], force=True)
    return app


class Child:
    """Runs functions in the main thread, while another thread reads the messages of the supervisor."""

    def __init__(self, app: Codeq, channel: socket.socket) -> None:
        """`channel` leads to the supervisor."""
        self._app, self._channel = app, channel
        self._django = django.Django.if_used()
        self._loop = asyncio.new_event_loop()
        self._calls: queue.SimpleQueue[list[Job] | None] = queue.SimpleQueue()
        self._jobs: list[Job] = []
        """The jobs of the running call."""
        self._process = os.getpid()
        self._sending = threading.RLock()
        """Keeps the lines of a function's threads apart, and before the end of their call."""

    def serve(self) -> None:
        """Runs calls until the supervisor closes the channel."""
        threading.Thread(target=self._listen, name="codeq-supervisor", daemon=True).start()
        self._channel.sendall(encode(Ready()))
        while jobs := self._calls.get():
            outcomes = context_of(jobs[0]).run(self._run, jobs)
            with self._sending:
                self._jobs = []
            self._channel.sendall(encode(Ended([(each.report, _failure(each.error), each.delay) for each in outcomes], _memory())))

    def _log(self, job: Job, line: bytes) -> None:
        if os.getpid() != self._process:
            return  # A process that the function has forked has no channel.
        with self._sending, contextlib.suppress(OSError):  # The supervisor has died, and `_listen` ends this process.
            if job in self._jobs:
                self._channel.sendall(encode(Logged(self._jobs.index(job), line)))

    def _run(self, jobs: list[Job]) -> list[Outcome]:
        function, middleware = self._app.tasks[jobs[0].task.queue], self._app.middleware
        if not function.is_async:
            return Execution(function, jobs, [self._django, *middleware] if self._django else middleware).run(self._finish)
        return self._loop.run_until_complete(Execution(function, jobs, middleware).arun(self._with_django(function.function)))

    def _finish(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return self._loop.run_until_complete(self._with_django(lambda: coroutine)())

    def _with_django(self, function: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[..., Coroutine[Any, Any, Any]]:
        return self._django.around(function) if self._django else function

    def _listen(self) -> None:
        while header := self._receive(LENGTH.size):
            if not (text := self._receive(*LENGTH.unpack(header))):
                break
            message = pickle.loads(text)
            if isinstance(message, Start):
                self._jobs = [Job(task, self._app, self._log) for task in message.tasks]
                for job in self._jobs:
                    job._deadline = message.deadline
                self._calls.put(self._jobs)
            elif isinstance(message, Interrupt):
                for job in self._jobs:
                    if job.id == message.task:
                        job.interrupt(message.reason)
        if self._jobs:
            # The supervisor has died. Nobody extends the lease, so another worker is about to repeat the task.
            os.killpg(0, signal.SIGKILL)
        self._calls.put(None)

    def _receive(self, count: int) -> bytes | None:
        received = bytearray()
        try:
            while len(received) < count and (piece := self._channel.recv(min(count - len(received), 1 << 20))):
                received += piece
        except OSError:
            return None
        return bytes(received) if len(received) == count else None


def _failure(error: BaseException | None) -> Failure | None:
    if error is None:
        return None
    try:
        pickled = pickle.dumps(error)
    except Exception:
        pickled = None
    return Failure(pickled, "".join(traceback.format_exception_only(error)).strip(), stack_of(error))


def _memory() -> float:
    """Returns the highest resident memory of this process in MiB."""
    if sys.platform == "linux":
        # `getrusage` would also count the memory that the supervisor had when it started this process.
        return int(Path("/proc/self/status").read_bytes().partition(b"VmHWM:")[2].split(maxsplit=1)[0]) / 1024
    import resource  # noqa: PLC0415 - Windows lacks it

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (1 << 20 if sys.platform == "darwin" else 1 << 10)

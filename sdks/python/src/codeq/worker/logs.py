"""Sends the log lines of attempts: while their functions run, and before their outcomes. A failure never affects an outcome."""

import asyncio
import contextlib
import logging
import os
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from .. import attempts
from ..errors import Error
from ..job import Job
from ..logs import LogBuffer

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

GATHER = 2.0
"""Time in seconds from the first unsent line to its request."""
FINISH_MAX = 3.0
"""Longest time in seconds for which an outcome waits for the last lines of its attempt."""


@dataclass
class Unsent:
    """The lines of an attempt that the server does not have yet."""

    buffer: LogBuffer = field(default_factory=LogBuffer)
    is_planned: bool = False
    """Whether a request will take the lines."""
    timer: asyncio.TimerHandle | None = None
    sender: asyncio.Task[None] | None = None
    """The latest sender. It waits for the one before it, because the server skips bytes before those that it has."""


class Logs:
    """The logs of a worker's attempts. An attempt without lines has no entry."""

    def __init__(self, app: Codeq) -> None:
        """Sends to the servers of `app`, in the running event loop."""
        self._app = app
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._lock = threading.RLock()  # A finalizer or a signal handler may log.
        self._unsent: dict[Job, Unsent] = {}
        self._senders: set[asyncio.Task[None]] = set()
        self._has_warned = False

    def add(self, job: Job, line: bytes) -> None:
        """Takes a line; callable from any thread."""
        if os.getpid() != self._process:
            return  # A process that the function has forked has no event loop, and may have inherited a held lock.
        with self._lock:
            if job._log_to is None:
                return
            unsent = self._unsent.get(job) or self._unsent.setdefault(job, Unsent())
            unsent.buffer.add(line)
            if not unsent.is_planned:
                unsent.is_planned = True
                with contextlib.suppress(RuntimeError):  # The loop is closed: the worker has returned the task.
                    self._loop.call_soon_threadsafe(self._plan, job, unsent)

    def finish(self, job: Job) -> asyncio.Task[None] | None:
        """Takes no further lines of `job`. Returns the task that sends its last ones, if it has logged any."""
        with self._lock:
            job._log_to = None
            unsent = self._unsent.pop(job, None)
        if unsent is None:
            return None
        if unsent.timer:
            unsent.timer.cancel()
        return self._start(job, unsent)

    def close(self) -> None:
        """Gives up the lines that are not sent yet."""
        for job in list(self._unsent):
            self.finish(job)
        for sender in self._senders:
            sender.cancel()

    def _plan(self, job: Job, unsent: Unsent) -> None:
        if job in self._unsent:
            unsent.timer = self._loop.call_later(GATHER, self._start, job, unsent)

    def _start(self, job: Job, unsent: Unsent) -> asyncio.Task[None]:
        sender = unsent.sender = asyncio.create_task(self._send(job, unsent, unsent.sender))
        self._senders.add(sender)
        sender.add_done_callback(self._senders.discard)
        return sender

    async def _send(self, job: Job, unsent: Unsent, previous: asyncio.Task[None] | None) -> None:
        """Sends the lines so far. After a failure, they stay for the next request."""
        if previous:
            await asyncio.wait([previous])
        with self._lock:
            unsent.is_planned = False
            pieces = unsent.buffer.pieces()
        try:
            for piece in pieces:
                await self._app._transport.adrive(attempts.log(self._app._calls, job.task, piece))
                with self._lock:
                    unsent.buffer.forget(piece.end)
        except Error as error:
            if not self._has_warned and error.code not in attempts.LEASE_LOST:
                self._has_warned = True
                log.warning("task %s: cannot store its log; further such failures are not logged: %s", job.id, error)

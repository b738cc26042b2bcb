"""What a handler sees of its task, and the ways in which a handler can fail."""

from __future__ import annotations

import asyncio
import base64
import contextvars
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from enum import Enum
from typing import TYPE_CHECKING

from . import attempts
from .options import seconds
from .task import Task

if TYPE_CHECKING:
    from .app import Codeq


class Interruption(str, Enum):
    """The reason why a handler should stop."""

    LEASE_LOST = "lease_lost"
    """The lease has expired or was ended. Another worker may already have the task, and the server refuses the result."""
    CANCELLED = "cancelled"
    """A client asked to cancel the task. The handler may still complete it; with any other outcome, the task is cancelled."""
    STOPPING = "stopping"
    """The worker is stopping. It returns the tasks whose handlers do not end in time."""
    TIMED_OUT = "timed_out"
    """The attempt has reached its time limit and has failed."""


class Fail(Exception):
    """The task failed and is not retried. Raised by handlers."""


class Retry(Exception):
    """The attempt failed. The task is retried while attempts are left. Raised by handlers.

    Any other exception has the same effect; this one can name the time of the next attempt.
    """

    after: float | timedelta | None = None

    def __init__(self, message: str = "", after: float | timedelta | None = None) -> None:
        """`after` is the time until the next attempt; a number is in seconds. Default: the backoff of the server."""
        super().__init__(message)
        self.after = after


class Release(Exception):
    """The handler returns the task for another worker. The attempt does not count. Raised by handlers."""

    after: float = 0

    def __init__(self, message: str = "", after: float | timedelta = 0) -> None:
        """`after` is the time until a worker can get the task again; a number is in seconds."""
        super().__init__(message)
        self.after = seconds(after)


class Job:
    """A task in progress. Handlers get it from `current_job`."""

    def __init__(self, task: Task, app: Codeq) -> None:
        """`app` is the application whose worker processes the task."""
        self.task = task
        self.app = app
        self.group: Sequence[Job] = ()
        """For a function that takes many tasks: the jobs of its call, in the order of the payloads."""
        self.artifacts: list[dict[str, str]] = []
        self._interruption: Interruption | None = None
        self._waiters: list[Callable[[], object]] = []
        """Wakes each running wait. A wait registers before it reads `_interruption`, so it misses none."""

    @property
    def id(self) -> str:
        """The id of the task."""
        return self.task.id

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1."""
        return self.task.attempts

    @property
    def interruption(self) -> Interruption | None:
        """Why the handler should stop, or `None` if it should continue. For handlers that compute for a long time."""
        return self._interruption

    def wait(self, length: float | None = None) -> Interruption | None:
        """Sleeps for `length` seconds, but only until the handler should stop. Returns the reason, or `None` if there is none."""
        woken = threading.Event()
        with self._waking(woken.set):
            woken.wait(length)
        return self._interruption

    async def await_interruption(self, length: float | None = None) -> Interruption | None:
        """Like `wait`, for handlers with `async def`."""
        loop, woken = asyncio.get_running_loop(), asyncio.Event()
        with self._waking(lambda: loop.call_soon_threadsafe(woken.set)), suppress(asyncio.TimeoutError):
            await asyncio.wait_for(woken.wait(), length)
        return self._interruption

    @contextmanager
    def _waking(self, wake: Callable[[], object]) -> Iterator[None]:
        self._waiters.append(wake)
        try:
            if self._interruption:
                wake()
            yield
        finally:
            self._waiters.remove(wake)

    def progress(self, percent: float, text: str = "") -> None:
        """Records the progress of the task, which clients see: 0 to 100 percent, and a remark.

        Raises `Error` if the server does not accept it. The handler can ignore that.
        """
        self.app._transport.drive(attempts.progress(self.app._calls, self.task, percent, text))

    async def aprogress(self, percent: float, text: str = "") -> None:
        """Like `progress`, for handlers with `async def`."""
        await self.app._transport.adrive(attempts.progress(self.app._calls, self.task, percent, text))

    def attach(self, name: str, content: bytes | None = None, *, url: str | None = None, content_type: str | None = None) -> None:
        """Adds a file to the result: its `content`, which the server stores, or the `url` at which it is stored."""
        if (content is None) == (url is None):
            raise TypeError("pass either content or url")
        for text in (name, url or "", content_type or ""):
            str.encode(text)  # An invalid text fails here, not in the report.
        encoded = None if content is None else base64.b64encode(content).decode()
        members = {"name": name, "contentBase64": encoded, "url": url, "contentType": content_type}
        self.artifacts.append({field: value for field, value in members.items() if value is not None})

    def interrupt(self, reason: Interruption) -> None:
        """Asks the handler to stop; callable from any thread. A lost lease replaces an earlier reason."""
        if self._interruption is None or reason is Interruption.LEASE_LOST:
            self._interruption = reason
        for wake in self._waiters.copy():
            with suppress(RuntimeError):  # The event loop of the wait is closed.
                wake()


_current: contextvars.ContextVar[Job] = contextvars.ContextVar("codeq_job")


def current_job() -> Job:
    """Returns the task in progress. Raises `RuntimeError` outside of a handler."""
    job = _current.get(None)
    if job is None:
        raise RuntimeError("current_job() works only in a handler that processes a task")
    return job


def context_of(job: Job) -> contextvars.Context:
    """Returns the context in which the handler of `job` runs."""
    context = contextvars.copy_context()
    context.run(_current.set, job)
    return context

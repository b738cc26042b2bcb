"""What a handler sees of its task, and the ways in which a handler can fail."""

from __future__ import annotations

import asyncio
import base64
import contextvars
import copy
import inspect
import json
import math
import threading
from collections.abc import AsyncIterable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any, Unpack

from . import attempts, capacity
from .calls import Answer, Flow, Request
from .convert import dump, load_returned
from .errors import Problem, Refused
from .logs import line_of
from .occurrences import Occurrences
from .options import NewTask, WhenFull, seconds
from .parts import asplit, split
from .task import Task

if TYPE_CHECKING:
    from .app import Codeq
    from .routes.base import Listing
    from .routes.batches import Batch, BatchOptions, BatchResult

NAME_BYTES_MAX = 128
"""The server's limit for a name in the saved state."""
_FIRST_USE = threading.Lock()


class Interruption(str, Enum):  # noqa: UP042 - `StrEnum` would change what `str` returns
    """The reason why a handler should stop."""

    LEASE_LOST = "lease_lost"
    """The lease has expired or was ended. Another worker may already have the task, and the server refuses the result."""
    CANCELLED = "cancelled"
    """A client asked to cancel the task. The handler may still complete or fail it; any other outcome cancels it."""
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


class Stopped(Release):
    """The stop of the worker has ended a function. The option `count_interrupted` decides whether the attempt counts."""


class Job:
    """A task in progress. Handlers get it from `current_job`."""

    def __init__(self, task: Task, app: Codeq, log_to: Callable[[Job, bytes], None] | None = None) -> None:
        """`app` is the application whose worker processes the task. `log_to` gets the lines of its log."""
        self.task = task
        self.app = app
        self._log_to = log_to
        self.group: Sequence[Job] = ()
        """For a function that takes many tasks: the jobs of its call, in the order of the payloads."""
        self.artifacts: list[dict[str, str]] = []
        self._interruption: Interruption | None = None
        self._waiters: list[Callable[[], object]] = []
        """Wakes each running wait. A wait registers before it reads `_interruption`, so it misses none."""
        self._saved = dict(task.saved_state or {})
        self._steps: set[str] = set()
        """The names of the steps that this attempt has begun."""
        self._occurrences: Occurrences | None = None
        self._deadline = math.inf
        """When waiting for capacity ends because of the worker's own time limit, on the monotonic clock."""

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
        with self._waking(lambda: loop.call_soon_threadsafe(woken.set)), suppress(TimeoutError):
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

        If the task was cancelled or its lease is lost, `interruption` shows that after the call.
        Raises `Error` if the server does not accept the report. The handler can ignore that.
        """
        self.app._transport.drive(self._progress(percent, text))

    async def aprogress(self, percent: float, text: str = "") -> None:
        """Like `progress`, for handlers with `async def`."""
        await self.app._transport.adrive(self._progress(percent, text))

    def _progress(self, percent: float, text: str) -> Flow[None]:
        try:
            if (yield from attempts.progress(self.app._calls, self.task, percent, text)):
                self.interrupt(Interruption.CANCELLED)
        except Refused as refusal:
            # After its time limit, the worker has ended the lease itself.
            if refusal.code in attempts.LEASE_LOST and self._interruption is not Interruption.TIMED_OUT:
                self.interrupt(Interruption.LEASE_LOST)
            raise

    def log(self, text: object) -> None:
        """Adds a line to the log of this attempt, which the server stores. Never fails, and does not wait for the server.

        Any thread or coroutine can call it. Lines after the end of the attempt are ignored.
        """
        self._add_line(line_of(text))

    def _add_line(self, line: bytes) -> None:
        if log_to := self._log_to:
            log_to(self, line)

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

    def _call(self, request: Request) -> Flow[Answer]:
        return capacity.call(self.app._calls, self.task, request, self._deadline)

    # Saved state

    def saved(self, name: str, default: Any = None) -> Any:
        """Returns the JSON value that this or an earlier attempt has saved under `name`, or else `default`."""
        return copy.deepcopy(self._saved[name]) if name in self._saved else default

    def save(self, name: str, value: object) -> None:
        """Saves a value for later attempts. Names and values together have at most 64 KiB.

        Raises `Fail` if the value is too large or JSON cannot represent it, and `Error` if the call fails for another reason.
        """
        self.app._transport.drive(self._save(name, value))

    async def asave(self, name: str, value: object) -> None:
        """Like `save`, for handlers with `async def`."""
        await self.app._transport.adrive(self._save(name, value))

    def step(self, name: str, function: Callable[[], object], *, typed: bool = False) -> Any:
        """Calls `function` and saves its value under `name`, unless an earlier attempt has done so.

        Returns the saved JSON value in both cases. `typed` converts it as the return hint of `function` says.
        The function runs again if the attempt ends before the value is saved.
        Raises like `save`, and `ValueError` if this attempt has already begun a step with this name.
        """
        if self._begin_step(name):
            self.save(name, function())
        return load_returned(function, self.saved(name)) if typed else self.saved(name)

    async def astep(self, name: str, function: Callable[[], object], *, typed: bool = False) -> Any:
        """Like `step`, for handlers with `async def`. It awaits what `function` returns, if that is awaitable."""
        if self._begin_step(name):
            value = function()
            await self.asave(name, await value if inspect.isawaitable(value) else value)
        return load_returned(function, self.saved(name)) if typed else self.saved(name)

    def _begin_step(self, name: str) -> bool:
        """Returns whether the function of the step must run."""
        _check_name(name)
        if name in self._steps:
            raise ValueError(f"this attempt already has a step {name!r}; give each step its own name")
        self._steps.add(name)
        return name not in self._saved

    def _save(self, name: str, value: object) -> Flow[None]:
        _check_name(name)
        try:
            text = dump(value)
        except (TypeError, ValueError) as error:
            raise Fail(f"cannot save {name!r}: {error}") from error
        try:
            yield from self._call(attempts.save_request(self.task.id, self.task.lease_token, name, text))
        except Refused as refusal:
            if refusal.code == attempts.STATE_TOO_LARGE:
                raise Fail(f"cannot save {name!r}: {refusal}") from refusal
            raise
        self._saved[name] = json.loads(text)

    # The batch of the task

    def _counted(self) -> Occurrences:
        """Most handlers add no tasks, so the counts are created at their first use."""
        with _FIRST_USE:
            self._occurrences = self._occurrences or Occurrences()
            return self._occurrences

    def add_tasks(self, tasks: Iterable[NewTask], *, key: str | None = None, when_full: WhenFull | None = None) -> None:
        """Adds tasks to the batch of this task, even if it is sealed. A long list is read and sent part by part.

        A later attempt adds only the tasks that are new, by their content or by `NewTask.keyed`. Equal calls have one effect.
        Of the calls with the same `key`, only the first one counts.
        """
        children = self.app._children(self.task, key, when_full, self._deadline)
        for part in split(tasks):
            self.app._transport.drive(children.add(part, self._counted()))

    async def aadd_tasks(
        self, tasks: Iterable[NewTask] | AsyncIterable[NewTask], *, key: str | None = None, when_full: WhenFull | None = None
    ) -> None:
        """Like `add_tasks`, for handlers with `async def`."""
        children = self.app._children(self.task, key, when_full, self._deadline)
        async for part in asplit(tasks):
            await self.app._transport.adrive(children.add(part, self._counted()))

    def add_batch(
        self,
        tasks: Iterable[NewTask],
        *,
        key: str | None = None,
        batch_key: str | None = None,
        when_full: WhenFull | None = None,
        **options: Unpack[BatchOptions],
    ) -> Batch:
        """Creates a sealed batch of up to 10,000 tasks, which counts as one task in the batch of this task.

        As with `add_tasks`, equal calls and calls with the same `key` have one effect. A later attempt extends the batch
        if it has the same `batch_key`, or the same name, labels and callbacks and shares a task with it.
        """
        return self.app._transport.drive(
            self.app._children(self.task, key, when_full, self._deadline).add_batch(tasks, options, batch_key)
        )

    async def aadd_batch(
        self,
        tasks: Iterable[NewTask],
        *,
        key: str | None = None,
        batch_key: str | None = None,
        when_full: WhenFull | None = None,
        **options: Unpack[BatchOptions],
    ) -> Batch:
        """Like `add_batch`, for handlers with `async def`."""
        return await self.app._transport.adrive(
            self.app._children(self.task, key, when_full, self._deadline).add_batch(tasks, options, batch_key)
        )

    def batch_results(
        self, *, queue: str | Sequence[str] | None = None, children: bool = False, final: bool = False
    ) -> Listing[BatchResult]:
        """Lists the ended tasks of the batch of this task, like `Batches.results`."""
        if self.task.batch_id is None:
            raise Refused(Problem(409, "not_in_batch", f"task {self.id} belongs to no batch", definite=True))
        return self.app.batches.results(self.task.batch_id, queue=queue, children=children, final=final)


def _check_name(name: str) -> None:
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ValueError(f"the name {name!r} must have 1 to {NAME_BYTES_MAX} bytes")


_current: contextvars.ContextVar[Job] = contextvars.ContextVar("codeq_job")


def running_job() -> Job | None:
    """Returns the task in progress, or `None` outside of a handler."""
    return _current.get(None)


def current_job() -> Job:
    """Returns the task in progress. Raises `RuntimeError` outside of a handler."""
    job = running_job()
    if job is None:
        raise RuntimeError("current_job() works only in a handler that processes a task")
    return job


def context_of(job: Job) -> contextvars.Context:
    """Returns the context in which the handler of `job` runs."""
    context = contextvars.copy_context()
    context.run(_current.set, job)
    return context

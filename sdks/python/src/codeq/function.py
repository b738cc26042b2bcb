"""Task functions, and the tasks that they create."""

from __future__ import annotations

import copy
import functools
import inspect
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Unpack, overload

from .convert import ItemParameters, Mismatch, Parameters
from .errors import MissingResult, TaskFailed
from .options import NewTask, TaskOptions
from .task import ServerWarning, Task

if TYPE_CHECKING:
    from .app import Codeq


@dataclass(frozen=True)
class Many:
    """How a worker gathers the tasks for a function that takes many."""

    size: int
    linger: float
    """Time in seconds for which the worker waits for more tasks after the first one."""


class _InvalidCall(TaskFailed, Mismatch):
    """A strict application refuses the arguments of `call`. It is a `TaskFailed`, as the refusal by a worker would be."""

    def __init__(self, queue: str, mismatch: Mismatch) -> None:
        now = datetime.now(UTC)
        super().__init__(Task("", queue, "FAILED", None, 0, 0, 0, now, error=f"invalid payload: {mismatch}"))


class TaskDecorator:
    """Registers the function below `@app.task(...)`."""

    def __init__(self, app: Codeq, queue: str | None, options: TaskOptions) -> None:
        """Keeps the arguments of the decorator."""
        self._app, self._queue, self._options = app, queue, options

    @overload
    def __call__[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]]) -> TaskFunction[P, R, Coroutine[Any, Any, R]]: ...

    @overload
    def __call__[**P, R](self, function: Callable[P, R]) -> TaskFunction[P, R, R]: ...

    def __call__[**P](self, function: Callable[P, Any]) -> TaskFunction[P, Any, Any]:
        """Registers `function`."""
        return _registered(TaskFunction(self._app, self._queue or function.__name__, function, self._options))


class ManyDecorator:
    """Registers the function below `@app.task_many(...)`."""

    def __init__(self, app: Codeq, queue: str | None, options: TaskOptions, many: Many) -> None:
        """Keeps the arguments of the decorator."""
        self._app, self._queue, self._options, self._many = app, queue, options, many

    @overload
    def __call__[Item, R](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, Sequence[R | Exception]]]
    ) -> TaskFunction[[Item], R, Any]: ...

    @overload
    def __call__[Item, R](self, function: Callable[[list[Item]], Sequence[R | Exception]]) -> TaskFunction[[Item], R, Any]: ...

    @overload
    def __call__[Item](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, None] | None]
    ) -> TaskFunction[[Item], None, Any]: ...

    def __call__(self, function: Callable[..., Any]) -> TaskFunction[..., Any, Any]:
        """Registers `function`."""
        return _registered(TaskFunction(self._app, self._queue or function.__name__, function, self._options, self._many))


def _registered[**P](function: TaskFunction[P, Any, Any]) -> TaskFunction[P, Any, Any]:
    if other := function.app.tasks.get(function.queue):
        raise ValueError(f"the queue {function.queue!r} already has the function {other.function.__qualname__}")
    function.app.tasks[function.queue] = function
    return function


class TaskFunction[**P, R, D]:
    """A function that workers run. Calling it directly runs it here, without a task.

    `D` is what a direct call returns: `R`, or a coroutine that returns `R`.
    """

    def __init__(self, app: Codeq, queue: str, function: Callable[P, Any], options: TaskOptions, many: Many | None = None) -> None:
        """Created by `Codeq.task` and `Codeq.task_many`."""
        functools.update_wrapper(self, function)
        self.app = app
        self.queue = queue
        self.function = function
        self.is_async = inspect.iscoroutinefunction(function)
        self.many = many
        self.parameters = (ItemParameters if many else Parameters)(function, is_strict=app._is_strict)
        self._options = options

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> D:
        """Runs the function here, without a task. One that takes many tasks gets a list of one item."""
        function: Callable[..., D] = self.function
        return function([self.parameters.payload(*args, **kwargs)]) if self.many else function(*args, **kwargs)

    def options(self, **options: Unpack[TaskOptions]) -> TaskFunction[P, R, D]:
        """Returns the function with options for the tasks that it creates: `send.options(delay=60).create(...)`."""
        changed = copy.copy(self)
        changed._options = {**self._options, **options}
        return changed

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> NewTask:
        """Returns the task for these arguments without creating it, for a batch or a schedule.

        Raises `Mismatch` if the arguments do not fit the type hints, or would arrive changed.
        """
        payload = self.parameters.payload(*args, **kwargs)
        self.parameters.check(payload)
        return NewTask(self.queue, payload, **self._options)

    def _prepare_any(self, /, *args: P.args, **kwargs: P.kwargs) -> NewTask:
        payload = self.parameters.payload(*args, **kwargs)
        try:
            self.parameters.check(payload)
        except (Mismatch, TypeError, NameError) as error:  # The worker may have other hints.
            if self.parameters.is_strict:
                raise
            self.parameters.warn("a worker with this version of %s would not get the arguments of a new task: %s", error)
        return NewTask(self.queue, payload, **self._options)

    def create(self, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]:
        """Creates a task that calls the function with these arguments.

        Where `prepare` raises `Mismatch`, it logs a warning, or raises too if the application is `strict`.
        """
        task = self.app._transport.drive(self.app._create(self._prepare_any(*args, **kwargs)))
        return TaskHandle(self.app, task, self.parameters.result)

    async def acreate(self, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R]:
        """The asyncio version of `create`."""
        task = await self.app._transport.adrive(self.app._create(self._prepare_any(*args, **kwargs)))
        return TaskHandle(self.app, task, self.parameters.result)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Creates a task and waits for its result. Raises `TaskFailed` if there is none, also for invalid arguments.

        If the application is `strict`, invalid arguments create no task, and the exception is also a `Mismatch`.
        """
        try:
            handle = self.create(*args, **kwargs)
        except Mismatch as mismatch:
            raise _InvalidCall(self.queue, mismatch) from mismatch
        return handle.result()

    async def acall(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """The asyncio version of `call`."""
        try:
            handle = await self.acreate(*args, **kwargs)
        except Mismatch as mismatch:
            raise _InvalidCall(self.queue, mismatch) from mismatch
        return await handle.aresult()

    def value_of(self, result: object) -> R:
        """Converts the `result` of a `Dependency` or `BatchResult` to the return type.

        Raises `Mismatch` if it does not fit, and `MissingResult` if there is none and the return hint does not allow `None`.
        """
        try:
            value: R = self.parameters.result(result)
        except Mismatch:
            if result is None:
                raise MissingResult("the task has no result; see its state, skipped and result_omitted") from None
            raise
        return value


class TaskHandle[R]:
    """A created task."""

    def __init__(self, app: Codeq, task: Task, convert: Callable[[Any], Any]) -> None:
        """`convert` makes the value of the function from the result of the task."""
        self._app = app
        self._convert = convert
        self.task = task
        """The task as it was created."""

    def __repr__(self) -> str:
        return f"<TaskHandle {self.id} {self.task.queue}>"

    @property
    def id(self) -> str:
        """The id of the task."""
        return self.task.id

    @property
    def warnings(self) -> tuple[ServerWarning, ...]:
        """What the server changed or ignored when it created the task."""
        return self.task.warnings

    def result(self, timeout: float | None = None) -> R:
        """Waits for the result. Raises `TaskFailed` if the task fails, and `TimeoutError` after `timeout` seconds."""
        return self._read(self._app.wait(self.id, timeout))

    async def aresult(self, timeout: float | None = None) -> R:
        """Waits for the result. Raises `TaskFailed` if the task fails, and `TimeoutError` after `timeout` seconds."""
        return self._read(await self._app.await_task(self.id, timeout))

    def cancel(self, reason: str = "", *, force: bool = False) -> Task:
        """Cancels the task; see `Codeq.cancel`."""
        return self._app.cancel(self.id, reason, force=force)

    async def acancel(self, reason: str = "", *, force: bool = False) -> Task:
        """Cancels the task; see `Codeq.cancel`."""
        return await self._app.acancel(self.id, reason, force=force)

    def _read(self, task: Task) -> R:
        if task.state != "COMPLETED":
            raise TaskFailed(task)
        result: R = self._convert(task.result)
        return result

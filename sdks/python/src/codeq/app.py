"""The application: its connection to the server, its tasks, and its workers."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, TypedDict, Unpack
from urllib.parse import quote

from . import creation
from .calls import Calls, Flow, Request
from .convert import dump
from .errors import Error
from .function import Many, ManyDecorator, TaskDecorator, TaskFunction, TaskHandle
from .hooks import Event, Middleware
from .http import Tokens
from .options import NewTask, TaskOptions, WhenFull
from .routes.base import both
from .routes.batches import Batches
from .routes.children import Children
from .routes.dead_letters import DeadLetters
from .routes.events import Changes
from .routes.operations import Operations
from .routes.queues import Queues
from .routes.quotas import Quotas
from .routes.schedules import Schedules
from .routes.tasks import Tasks
from .routes.webhooks import Webhooks
from .sharing import SharingHttp
from .task import Task
from .transport import Transport

if TYPE_CHECKING:
    from .testing import TestServer
    from .worker import Worker


class WorkerOptions(TypedDict, total=False):
    """Options of a worker. Times are in seconds."""

    slots: int
    """Number of functions that run at once, in threads or in the event loop. Default: 8."""
    processes: int
    """Instead of `slots`: number of processes, each of which runs one function at a time."""
    lease: float
    """Time after which another worker can have the tasks of this one if it crashes. Default: 30."""
    drain: float
    """Time that running functions have to finish when the worker stops. Default: 25."""
    stop: float
    """Time that they have after they were asked to stop. Then their tasks are returned. Default: 3."""
    time_limit: float
    """Time after which an attempt fails, unless the `attempt_timeout` of its task is shorter. Default: none."""
    max_memory_mib: int
    """With `processes`: a process whose resident memory has exceeded this is replaced after its task."""
    max_tasks: int
    """With `processes`: a process is replaced after this number of tasks."""
    instance: str
    """The name of the worker at the server. Default: `HOST:PID`."""
    schedule_owner: str
    """The name under which the worker declares all schedules of the application. The server deletes the owner's other ones."""
    count_interrupted: bool
    """Whether an attempt that the stop aborts fails, as after a crash. Default: the attempt does not count."""


class Codeq(Tasks):
    """A codeq application.

    Methods that begin with `a` are the asyncio versions of the methods without it.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        token: str | Callable[[], str] | None = None,
        *,
        token_file: str | os.PathLike[str] | None = None,
        timeout: float = 15,
        retry_for: float = 30,
        ssl_context: ssl.SSLContext | None = None,
        proxy: str | None = None,
        strict: bool = False,
    ) -> None:
        """Configures the connection. The application connects with the first call.

        `endpoints` are URLs of the cluster's servers, as a list or separated by commas. Default: the environment variable
        `CODEQ_ENDPOINTS`, or `http://localhost:8080`. `timeout` limits one answer and `retry_for` all attempts of a call, in
        seconds. `proxy` is the URL of an HTTP proxy.

        `token` is a text or a function that returns one; `token_file` contains one. Each request calls the function with
        the context variables of its caller, so the function should cache its token. The file is read once a second, and when
        the server refuses the token. Default: `CODEQ_TOKEN`, or else `CODEQ_TOKEN_FILE`.

        With `strict`, task functions raise instead of logging a warning if arguments would not arrive as they are. Workers
        then fail a task whose payload has members, but no field of the dataclass or model that receives it.
        """
        super().__init__(self)
        self._is_strict = strict
        endpoints = endpoints or os.environ.get("CODEQ_ENDPOINTS") or "http://localhost:8080"
        if isinstance(endpoints, str):
            endpoints = [each for each in endpoints.split(",") if each.strip()]
        self._calls = Calls(list(endpoints), timeout, retry_for)
        self._transport: Transport = SharingHttp(Tokens(token, token_file), ssl_context, proxy)
        self.tasks: dict[str, TaskFunction[..., Any, Any]] = {}
        """The task functions by queue."""
        self._factory: Callable[[], Codeq] | None = None
        """Builds this application in a worker process, if it is no global variable. It must be picklable."""
        self.middleware: list[Middleware] = []
        self.hooks: list[Callable[[Event], object]] = []
        self.schedules = Schedules(self)
        self.batches = Batches(self)
        self.queues = Queues(self)
        self.quotas = Quotas(self)
        self.dead_letters = DeadLetters(self)
        self.operations = Operations(self)
        self.webhooks = Webhooks(self)

    # Tasks

    def task(self, queue: str | None = None, **options: Unpack[TaskOptions]) -> TaskDecorator:
        """Makes a function the handler of a queue. Without `queue`, the queue has the name of the function.

        `options` apply to each task that the function creates.
        """
        if callable(queue):
            raise TypeError("write @app.task() with parentheses")
        return TaskDecorator(self, queue, options)

    def task_many(
        self, queue: str | None = None, *, size: int = 100, linger: float = 0.1, **options: Unpack[TaskOptions]
    ) -> ManyDecorator:
        """Like `task`, for a function that takes a list of up to `size` payloads.

        The worker waits for up to `linger` seconds for more tasks after the first one. The function returns nothing, or a
        result for each payload; an exception in the place of a result fails only that task.
        """
        if callable(queue):
            raise TypeError("write @app.task_many() with parentheses")
        if size < 1 or linger < 0:
            raise ValueError("size must be at least 1, and linger at least 0")
        return ManyDecorator(self, queue, options, Many(size, linger))

    def _create(self, task: NewTask) -> Flow[Task]:
        return creation.surrounded(self.middleware, [task], partial(creation.create, self._calls))

    def _create_any(self, queue: str, payload: object, **options: Unpack[TaskOptions]) -> Flow[TaskHandle[Any]]:
        """Creates a task for any queue, also one whose workers are written in another language."""
        return TaskHandle(self, (yield from self._create(NewTask(queue, payload, **options))), lambda result: result)

    def _create_many(self, queue: str, payloads: Iterable[object], **options: Unpack[TaskOptions]) -> Flow[list[Task | Error]]:
        """Creates a task per payload, in as few requests as possible. Returns a task or an error for each.

        Raises `Unavailable` or `OutcomeUnknown` if no server answers the first request.
        """
        if "key" in options:
            raise TypeError("create_many() cannot use one idempotency key for several tasks; call create() for each")
        tasks = [NewTask(queue, payload, **options) for payload in payloads]
        return creation.surrounded(self.middleware, tasks, partial(creation.create_many, self._calls))

    def _children(self, parent: Task, key: str | None, when_full: WhenFull | None, deadline: float) -> Children:
        return Children(self, parent, key, when_full, deadline)

    def _request(self, method: str, path: str, body: object = None, *, is_idempotent: bool = False) -> Flow[Any]:
        """Calls a route of the server that has no method here, and returns the parsed answer.

        An idempotent request is repeated even if an earlier attempt may have had an effect.
        """
        if not (method.isascii() and method.isalpha() and path.startswith("/")):
            raise ValueError(f"invalid request {method!r} {path!r}; pass a method and a path that begins with /")
        method, content = method.upper(), None if body is None else dump(body)
        request = Request(method, quote(path, safe="/%?&=:+,;@!$'()*[]"), content, is_idempotent or method == "GET")
        answer = yield from self._calls.call(request)
        return answer.json() if answer.body else None

    create, acreate = both(_create_any)
    create_many, acreate_many = both(_create_many)
    request, arequest = both(_request)

    def events(self, *, queues: Sequence[str] = (), types: Sequence[str] = (), after: str | None = None) -> Changes:
        """Streams the changes of tasks and queues from now on, or after the event with the id `after`."""
        return Changes(self, queues, types, after)

    # Middleware and hooks

    def use(self, middleware: Middleware) -> None:
        """Adds a middleware, which surrounds creations and handlers."""
        self.middleware.append(middleware)

    def on_event[Hook: Callable[[Event], object]](self, hook: Hook) -> Hook:
        """Adds a function that gets the events of this application's workers. It runs in their event loop and must not block."""
        self.hooks.append(hook)
        return hook

    # Workers

    def worker(self, queues: Iterable[str] | None = None, **options: Unpack[WorkerOptions]) -> Worker:
        """Configures a worker for the functions of this application. `queues` selects queues; default: all."""
        from .worker import Settings, Worker  # noqa: PLC0415 - producers do not need it

        names = list(self.tasks if queues is None else queues)
        if not names:
            raise ValueError("the application has no tasks; add one with @app.task")
        for name in names:
            if name not in self.tasks:
                raise ValueError(f"the application has no task for the queue {name!r}; it has {', '.join(self.tasks) or 'none'}")
        if "slots" in options and "processes" in options:
            raise ValueError("pass either slots or processes; each process runs one function at a time")
        return Worker(self, {name: self.tasks[name] for name in names}, Settings(**options))

    def work(self, queues: Iterable[str] | None = None, **options: Unpack[WorkerOptions]) -> None:
        """Processes tasks until the process receives SIGINT or SIGTERM, or is drained. The parameters are those of `worker`."""
        self.worker(queues, **options).run()

    # Tests and connections

    @contextmanager
    def testing(self) -> Iterator[TestServer]:
        """Replaces the server by one in this process for the duration of the block, and runs handlers in this process."""
        from .testing import TestServer  # noqa: PLC0415 - only tests need it

        previous = self._transport
        server = TestServer(self)
        self._transport = server
        try:
            yield server
        finally:
            self._transport = previous

    def close(self) -> None:
        """Closes idle connections. The application can still be used."""
        self._transport.close()

    async def aclose(self) -> None:
        """The asyncio version of `close`."""
        self._transport.close()

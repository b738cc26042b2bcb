"""Middleware, which surrounds creations and handlers, and the events of workers."""

import logging
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Literal

from .job import Job
from .options import NewTask
from .task import Task

log = logging.getLogger("codeq")


@dataclass
class Creation:
    """A call that creates one task, several tasks or a batch."""

    tasks: list[NewTask]
    """A middleware may change their payloads and options."""
    headers: dict[str, str] = field(default_factory=dict)
    """Further headers of the requests, such as `traceparent`."""
    created: list[Task] = field(default_factory=list)
    """After the call, the tasks that it has created. Empty for a batch."""


class Middleware:
    """Surrounds creations and handlers. Override the methods that you need, for example with `contextlib.contextmanager`.

    The methods run in the thread or coroutine of what they surround, and see its exception. The middleware that was added
    first is the outermost.
    """

    def around_create(self, creation: Creation) -> AbstractContextManager[object]:
        """Surrounds a creation with all its attempts. An exception before the block prevents the creation."""
        return nullcontext()

    def around_handler(self, job: Job) -> AbstractContextManager[object]:
        """Surrounds a call of a task function. An exception of the middleware counts as one of the function."""
        return nullcontext()


EventKind = Literal["completed", "failed", "retried", "released", "lost", "outage", "recovered"]


@dataclass(frozen=True)
class Event:
    """Something that happened to a worker.

    | `kind` | meaning |
    |---|---|
    | `completed` | the server has stored the result |
    | `failed` | the task has ended without a result |
    | `retried` | the attempt has failed, and the task is retried |
    | `released` | the task was returned without counting the attempt |
    | `lost` | the server has not accepted the outcome; another worker repeats the task |
    | `outage`, `recovered` | no server accepts claims; one does again |
    """

    kind: EventKind
    task: Task | None = None
    """The task as it was claimed."""
    error: BaseException | None = None
    """The exception of the function, or else the error of the call to the server."""
    duration: float = 0
    """Time in seconds from the claim to the end of the function."""


def emit(hooks: Iterable[Callable[[Event], object]], event: Event) -> None:
    """Calls hooks. One that fails does not disturb the worker or the other hooks."""
    for hook in hooks:
        try:
            hook(event)
        except Exception, SystemExit:
            log.exception("a hook failed for the event %s", event.kind)

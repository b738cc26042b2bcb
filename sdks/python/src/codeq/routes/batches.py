"""Batches: tasks that depend on each other or have a common end."""

from __future__ import annotations

import functools
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from ..calls import Flow
from ..creation import surrounded
from ..hooks import Creation
from ..options import NewTask
from ..task import ServerWarning
from .base import Listing, Routes, both, named, path, read


@dataclass(frozen=True, kw_only=True)
class BatchCounts:
    """The numbers of tasks in a batch."""

    waiting: int
    """Tasks that wait for other tasks."""
    active: int
    """Tasks that are in their queues, or that workers hold."""
    completed: int
    failed: int
    dead: int
    cancelled: int


@dataclass(frozen=True, kw_only=True)
class BatchCallback:
    """A callback task that a batch has started."""

    when: str
    """`ended`, `succeeded` or `died`."""
    task_id: str | None = None


@dataclass(frozen=True, kw_only=True)
class Batch:
    """A batch as the server showed it."""

    id: str = named("batchId")
    counts: BatchCounts
    sealed: bool
    cancelled: bool
    created_at: datetime
    called: tuple[BatchCallback, ...] = ()
    warnings: tuple[ServerWarning, ...] = ()


@dataclass(frozen=True, kw_only=True)
class BatchMember:
    """A task of a batch."""

    number: int
    state: str
    """`WAITING`, `ACTIVE`, or the state in which it has ended."""
    name: str | None = None
    task_id: str | None = None
    """The id of the task, as soon as it is in its queue."""


class Batches(Routes):
    """`app.batches`."""

    def _create(
        self,
        tasks: Iterable[NewTask] = (),
        *,
        succeeded: NewTask | None = None,
        died: NewTask | None = None,
        ended: NewTask | None = None,
        is_open: bool = False,
        key: str | None = None,
    ) -> Flow[Batch]:
        """Creates a batch with all its tasks, or nothing.

        The server creates `succeeded` when all tasks have completed, `died` when the first one has failed, and `ended` when
        none can run any more. An open batch accepts more tasks until it is sealed. `key` is the idempotency key.
        """
        named_callbacks = {"succeeded": succeeded, "died": died, "ended": ended}
        callbacks = {when: task.members() for when, task in named_callbacks.items() if task}
        return self._with_tasks(path("batches"), tasks, {"callbacks": callbacks, "open": is_open}, key)

    def _add(self, batch: str, tasks: Iterable[NewTask] = (), *, seal: bool = False, key: str | None = None) -> Flow[Batch]:
        """Adds tasks to an open batch. With `seal`, they are the last ones."""
        return self._with_tasks(path("batches", batch, "tasks"), tasks, {"seal": seal}, key)

    def _with_tasks(self, route: str, tasks: Iterable[NewTask], members: dict[str, object], key: str | None) -> Flow[Batch]:
        def send(creation: Creation) -> Flow[Batch]:
            body = {"tasks": [task.members(in_batch=True) for task in creation.tasks], **members}
            headers = {"Idempotency-Key": key or secrets.token_hex(16), **creation.headers}
            return read(Batch, (yield from self._send("POST", route, body, headers=headers)))

        return surrounded(self._app.middleware, list(tasks), send)

    def _get(self, batch: str) -> Flow[Batch]:
        """Reads a batch."""
        return read(Batch, (yield from self._send("GET", path("batches", batch))))

    def _cancel(self, batch: str) -> Flow[Batch]:
        """Cancels a batch with its tasks."""
        return read(Batch, (yield from self._send("POST", path("batches", batch, "cancel"))))

    create, acreate = both(_create)
    add, aadd = both(_add)
    get, aget = both(_get)
    cancel, acancel = both(_cancel)

    def tasks(self, batch: str) -> Listing[BatchMember]:
        """Lists the tasks of a batch in their order."""
        return self._list(path("batches", batch, "tasks"), "tasks", functools.partial(read, BatchMember))

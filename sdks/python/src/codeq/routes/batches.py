"""Batches: tasks that depend on each other or have a common end."""

import functools
import secrets
from collections.abc import AsyncIterable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict, Unpack

from ..calls import Flow
from ..convert import unwrapped
from ..creation import surrounded
from ..errors import MissingResult
from ..hooks import Creation
from ..options import NewTask, OnRedrive, SavedState, WhenFull
from ..parts import Part, asplit, split
from ..task import ServerWarning, require_completed
from .base import Listing, Routes, both, named, path, read
from .filter import CURRENT, parameters
from .operations import Operation, redrive_members, start

PAGE_MAX = 500
"""The server's limit for the results on a page."""

BatchState = Literal["OPEN", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED"]
"""`OPEN`: not sealed. `FAILED`: nothing runs, and not all tasks have completed."""


@dataclass(frozen=True, kw_only=True)
class BatchCounts:
    """The numbers of tasks in a batch."""

    waiting: int
    """Tasks that wait for other tasks, or for room in their queues."""
    active: int
    """Tasks that are in their queues, or that workers hold."""
    completed: int
    failed: int
    dead: int
    cancelled: int
    skipped: int = 0


@dataclass(frozen=True, kw_only=True)
class BatchCallback:
    """A callback task that a batch has started."""

    when: str
    """`ended`, `succeeded` or `died`."""
    task_id: str | None = None


@dataclass(frozen=True, kw_only=True)
class BatchCallbackState:
    """A callback task, whether it has started or not."""

    when: str
    queue: str = named("command")
    state: str
    """`WAITING`, `ACTIVE`, or the state in which it has ended."""
    task_id: str | None = None


@dataclass(frozen=True, kw_only=True)
class BatchHold:
    """Tasks of a batch that wait for room in a queue."""

    queue: str = named("command")
    limit: str
    """`maxPending`, `maxTasks` or `maxBytes`."""
    tasks: int


@dataclass(frozen=True, kw_only=True)
class Batch:
    """A batch as the server showed it."""

    id: str = named("batchId")
    counts: BatchCounts
    sealed: bool
    cancelled: bool
    created_at: datetime
    state: str
    """A `BatchState`."""
    called: tuple[BatchCallback, ...] = ()
    warnings: tuple[ServerWarning, ...] = ()
    name: str | None = None
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    parent_id: str | None = None
    """The batch in which this one counts as a task."""
    callbacks: tuple[BatchCallbackState, ...] = ()
    held_by: tuple[BatchHold, ...] = ()
    children_refused: str | None = None
    """Why its tasks cannot add children now, such as `memory`. Lists omit it."""
    final_task: int | None = None
    """The number of the task whose result is that of the batch."""
    finished_at: datetime | None = None


@dataclass(frozen=True, kw_only=True)
class BatchMember:
    """A task of a batch."""

    number: int
    state: str
    """`WAITING`, `ACTIVE`, or the state in which it has ended."""
    name: str | None = None
    task_id: str | None = None
    """The id of the task, as soon as it is in its queue."""
    depends_on: tuple[int, ...] = ()
    """The numbers of the tasks on which it depends."""
    depends_on_all: bool = False
    child_batch_id: str | None = None
    """Set if it is a child batch."""
    queue: str | None = named("command", default=None)
    parent: int | None = None
    """The number of the task that has added it."""
    held_by: str | None = None
    """The limit at which it waits for room."""
    error: str | None = None
    skipped: bool = False
    """Whether the batch continues without it. Its state is `CANCELLED`."""
    outdated: bool = False
    """Whether its inputs have changed since its start."""
    reruns: int = 0
    started_at: datetime | None = None
    finished_at: datetime | None = None


@dataclass(frozen=True, kw_only=True)
class BatchResult:
    """An ended task of a batch."""

    number: int
    state: str
    """`COMPLETED`, `FAILED`, `DEAD` or `CANCELLED`."""
    name: str | None = None
    task_id: str | None = None
    child_batch_id: str | None = None
    """Set if it is a child batch, which has a result only with `children=True`."""
    result: Any = None
    """The result of a completed task as the server stores it: an object."""
    result_omitted: bool = False
    """Whether the task has completed, but the server no longer keeps its result."""
    no_result: bool = False
    """Whether it is a child batch that has succeeded without a final task."""
    error: str | None = None
    skipped: bool = False
    """Whether the batch continues without it. Its state is `CANCELLED`."""
    queue: str | None = named("command", default=None)
    """`None` for a child batch."""
    parent: int | None = None
    """The number of the task that has added it."""

    @property
    def value(self) -> Any:
        """What its function returned, as JSON. `TaskFunction.value_of` also applies the return hint.

        Raises `MissingResult` if the task was skipped or its result is missing. After a failure, it is `None`; see `require_value`.
        """
        if self.skipped or self.no_result:
            why = "it was skipped" if self.skipped else "it is a child batch without a final task"
            raise MissingResult(f"task number {self.number} of the batch has no result: {why}")
        if self.result_omitted:
            raise MissingResult(f"the server no longer keeps the result of task number {self.number} of the batch")
        return unwrapped(self.result)

    def require_value(self) -> Any:
        """Like `value`, but raises `MissingResult` for each task without a result, such as a failed, dead or cancelled one."""
        value = self.value
        subject = f"task number {self.number} of the batch{f' (queue {self.queue})' if self.queue else ''}"
        require_completed(subject, self.state, self.error)
        if self.child_batch_id and self.result is None:
            raise MissingResult(f"{subject} is a child batch; list the results with children=True")
        return value


class BatchOptions(TypedDict, total=False):
    """Options of a new batch, as in `Batches.create`."""

    name: str | None
    labels: Mapping[str, str] | None
    succeeded: NewTask | None
    died: NewTask | None
    ended: NewTask | None


class Batches(Routes):
    """`app.batches`."""

    def _create(
        self,
        tasks: Iterable[NewTask] = (),
        *,
        name: str | None = None,
        labels: Mapping[str, str] | None = None,
        succeeded: NewTask | None = None,
        died: NewTask | None = None,
        ended: NewTask | None = None,
        is_open: bool = False,
        key: str | None = None,
        on_redrive: OnRedrive | None = None,
        when_full: WhenFull | None = None,
    ) -> Flow[Batch]:
        """Creates a batch with all its tasks, or nothing. For more than 10,000 tasks, use `create_in_parts`.

        The server creates `succeeded` when all tasks have completed, `died` when the first one has failed, and `ended` when
        none can run any more. An open batch accepts more tasks until it is sealed. `key` is the idempotency key. `list` finds
        a batch by its `name` and `labels`. `on_redrive` also applies to child batches, `when_full` only to this call.
        """
        members = describe(name=name, labels=labels, succeeded=succeeded, died=died, ended=ended)
        members |= {"open": is_open, "onRedrive": on_redrive, "whenFull": when_full}
        return self._with_tasks(path("batches"), tasks, members, key)

    def _add(
        self,
        batch: str,
        tasks: Iterable[NewTask] = (),
        *,
        seal: bool = False,
        key: str | None = None,
        when_full: WhenFull | None = None,
    ) -> Flow[Batch]:
        """Adds tasks to an open batch. With `seal`, they are the last ones."""
        return self._with_tasks(path("batches", batch, "tasks"), tasks, {"seal": seal, "whenFull": when_full}, key)

    def _with_tasks(self, route: str, tasks: Iterable[NewTask], members: dict[str, object], key: str | None) -> Flow[Batch]:
        headers = {"Idempotency-Key": key or secrets.token_hex(16)}
        return send_tasks(self, route, tasks, lambda listed: {"tasks": listed, **members}, headers)

    def _get(self, batch: str) -> Flow[Batch]:
        """Reads a batch."""
        return read(Batch, (yield from self._send("GET", path("batches", batch))))

    def _cancel(self, batch: str) -> Flow[Batch]:
        """Cancels a batch with its tasks."""
        return read(Batch, (yield from self._send("POST", path("batches", batch, "cancel"))))

    def _redrive(
        self,
        batch: str,
        *,
        priority: int | None = None,
        delay: float | timedelta = 0,
        keep_attempts: bool = False,
        saved_state: SavedState | None = None,
        force: bool | None = None,
        when_full: WhenFull | None = None,
        rate: int | None = None,
        dry_run: bool = False,
    ) -> Flow[Operation]:
        """Starts to redrive the dead and failed tasks of a batch and of its descendants, `rate` tasks per second.

        `force` is that of `Codeq.redrive`.
        """
        members = redrive_members(delay, keep_attempts, saved_state, priority, force) | {"whenFull": when_full}
        return start(self, path("batches", batch, "redrive"), members, rate, dry_run)

    def _rerun(self, batch: str, task: str | int) -> Flow[Batch]:
        """Runs an ended task again, and then its dependents. `task` is its name or number."""
        return read(Batch, (yield from self._send("POST", path("batches", batch, "rerun"), {"task": task}, is_idempotent=False)))

    def _skip(self, batch: str, task: str | int) -> Flow[Batch]:
        """Continues a batch without a task that waits or has not completed. `task` is its name or number."""
        return read(Batch, (yield from self._send("POST", path("batches", batch, "skip"), {"task": task})))

    create, acreate = both(_create)
    add, aadd = both(_add)
    get, aget = both(_get)
    cancel, acancel = both(_cancel)
    redrive, aredrive = both(_redrive)
    rerun, arerun = both(_rerun)
    skip, askip = both(_skip)

    # Long lists

    def create_in_parts(
        self,
        tasks: Iterable[NewTask],
        *,
        is_open: bool = False,
        key: str | None = None,
        on_redrive: OnRedrive | None = None,
        when_full: WhenFull | None = None,
        **options: Unpack[BatchOptions],
    ) -> Batch:
        """Like `create`, for a list of any length, which it reads and sends part by part. The first tasks start at once.

        After an error, the batch stays open with the parts so far. A call with the same `key` and tasks continues it.
        """
        upload = Upload(self, None, seal=not is_open, key=key, options=options, on_redrive=on_redrive, when_full=when_full)
        return self._upload(upload, tasks)

    async def acreate_in_parts(
        self,
        tasks: Iterable[NewTask] | AsyncIterable[NewTask],
        *,
        is_open: bool = False,
        key: str | None = None,
        on_redrive: OnRedrive | None = None,
        when_full: WhenFull | None = None,
        **options: Unpack[BatchOptions],
    ) -> Batch:
        """The asyncio version of `create_in_parts`."""
        upload = Upload(self, None, seal=not is_open, key=key, options=options, on_redrive=on_redrive, when_full=when_full)
        return await self._aupload(upload, tasks)

    def add_in_parts(
        self, batch: str, tasks: Iterable[NewTask], *, seal: bool = False, key: str | None = None, when_full: WhenFull | None = None
    ) -> Batch:
        """Like `add`, for a list of any length. After an error, a call with the same `key` and tasks adds the rest."""
        return self._upload(Upload(self, batch, seal=seal, key=key, options={}, when_full=when_full), tasks)

    async def aadd_in_parts(
        self,
        batch: str,
        tasks: Iterable[NewTask] | AsyncIterable[NewTask],
        *,
        seal: bool = False,
        key: str | None = None,
        when_full: WhenFull | None = None,
    ) -> Batch:
        """The asyncio version of `add_in_parts`."""
        return await self._aupload(Upload(self, batch, seal=seal, key=key, options={}, when_full=when_full), tasks)

    def _upload(self, upload: Upload, tasks: Iterable[NewTask]) -> Batch:
        for part in split(tasks):
            batch = self._app._transport.drive(upload.send(part))
        return batch

    async def _aupload(self, upload: Upload, tasks: Iterable[NewTask] | AsyncIterable[NewTask]) -> Batch:
        async for part in asplit(tasks):
            batch = await self._app._transport.adrive(upload.send(part))
        return batch

    # Lists

    def list(
        self,
        *,
        state: BatchState | Sequence[BatchState] | None = None,
        name: str | None = None,
        search: str | None = None,
        labels: Mapping[str, str] | None = None,
        parent_id: str | None = None,
        outermost: bool = False,
    ) -> Listing[Batch]:
        """Lists the batches that meet all conditions, the newest first. `search` is a part of the name, in any case."""
        given = {"state": state, "labels": labels}
        query = parameters({condition: value for condition, value in given.items() if value is not None})
        query |= {"name": name, "search": search, "parentId": parent_id, "outermost": "true" if outermost else None}
        return self._list(path("batches"), "batches", functools.partial(read, Batch), query, first_page=CURRENT)

    def tasks(self, batch: str) -> Listing[BatchMember]:
        """Lists the tasks of a batch in their order."""
        return self._list(path("batches", batch, "tasks"), "tasks", functools.partial(read, BatchMember))

    def results(
        self, batch: str, *, queue: str | Sequence[str] | None = None, children: bool = False, final: bool = False
    ) -> Listing[BatchResult]:
        """Lists the ended tasks of a batch in their order.

        `queue` selects the tasks of these queues, and no child batches.
        `children` adds the results of child batches. `final` adds the tasks with `after_all` and those that depend on one.
        """
        include = ",".join(name for name, is_wanted in (("children", children), ("final", final)) if is_wanted)
        query = {"limit": PAGE_MAX, "include": include or None, **({} if queue is None else parameters({"queue": queue}))}
        return self._list(path("batches", batch, "results"), "results", functools.partial(read, BatchResult), query)


class Upload:
    """Sends the parts of one list."""

    def __init__(
        self,
        batches: Batches,
        batch: str | None,
        *,
        seal: bool,
        key: str | None,
        options: BatchOptions,
        on_redrive: OnRedrive | None = None,
        when_full: WhenFull | None = None,
    ) -> None:
        """Without `batch`, the first part creates one with `options` and `on_redrive`. With `seal`, the last part seals it."""
        self._batches, self._batch, self._seal, self._key, self._options = batches, batch, seal, key, options
        self._on_redrive, self._when_full = on_redrive, when_full

    def send(self, part: Part) -> Flow[Batch]:
        """Sends the next part."""
        seal, key = self._seal and part.is_last, None if self._key is None else part.key(self._key)
        if self._batch is not None:
            return (yield from self._batches._add(self._batch, part.tasks, seal=seal, key=key, when_full=self._when_full))
        created = yield from self._batches._create(
            part.tasks, is_open=not seal, key=key, on_redrive=self._on_redrive, when_full=self._when_full, **self._options
        )
        self._batch = created.id
        return created


def describe(
    *,
    name: str | None = None,
    labels: Mapping[str, str] | None = None,
    succeeded: NewTask | None = None,
    died: NewTask | None = None,
    ended: NewTask | None = None,
) -> dict[str, object]:
    """Returns the members of a new batch in a request, except its tasks."""
    callbacks = {"succeeded": succeeded, "died": died, "ended": ended}
    members = {"name": name, "labels": labels, "callbacks": {when: task.members() for when, task in callbacks.items() if task}}
    return {member: value for member, value in members.items() if value is not None}


def send_tasks(
    routes: Routes,
    route: str,
    tasks: Iterable[NewTask],
    body: Callable[[object], Mapping[str, object]],
    headers: Mapping[str, str] | None = None,
) -> Flow[Batch]:
    """Sends tasks of a batch inside the middleware. `body` returns the members of the request, given the list of tasks."""

    def send(creation: Creation) -> Flow[Batch]:
        members = body([task.members(in_batch=True) for task in creation.tasks])
        return read(Batch, (yield from routes._send("POST", route, members, headers={**(headers or {}), **creation.headers})))

    return surrounded(routes._app.middleware, list(tasks), send)

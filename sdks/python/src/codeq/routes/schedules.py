"""Schedules: tasks that the server creates at the times of a cron expression, or at an interval."""

from __future__ import annotations

import functools
import logging
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, TypedDict, Unpack

from ..calls import Flow
from ..options import NewTask, seconds, timestamp
from ..task import ServerWarning, Task
from .base import Listing, Routes, both, named, path, read

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

SUPERSEDED = (
    "the schedules of %s are unchanged, because a newer list has superseded this one; to roll back, repeat the call when the newer "
    "list has not been declared for 2 minutes, or run a worker with schedule_owner"
)


class Timing(TypedDict, total=False):
    """When a schedule runs. It needs either `cron` or `every`."""

    cron: str
    every: float | timedelta
    """Time between two runs; a number is in seconds."""
    time_zone: str
    """The zone of `cron`, such as `Europe/Berlin`. Default: UTC."""
    missed: Literal["once", "all", "skip"]
    """Which runs the server makes up for after an outage. Default: `once`."""
    overlap: Literal["allow", "skip"]
    """What happens to a run while the task of the last one has not ended. Default: `allow`."""
    batch: bool
    """Whether each run starts a batch, to which its task can add. `overlap` then covers the whole batch."""
    start_at: datetime
    """No run is earlier. `every` counts from this time, or without it from 1970."""
    end_at: datetime
    """No run is later."""


@dataclass(frozen=True, kw_only=True)
class Run:
    """A run of a schedule. A past one has a task."""

    at: datetime
    task_id: str | None = None


@dataclass(frozen=True, kw_only=True)
class Blocked:
    """Why a schedule cannot create its task now."""

    code: str
    detail: str


@dataclass(frozen=True, kw_only=True)
class Schedule:
    """A schedule as the server showed it."""

    queue: str = named("command")
    name: str
    task: dict[str, Any]
    """The payload and the options of its tasks, under the names of the server."""
    time_zone: str
    missed: str
    paused: bool
    runs: int
    next_runs: tuple[Run, ...] = ()
    cron: str | None = None
    every: float | None = named("intervalSeconds", default=None)
    overlap: str = "allow"
    start_at: datetime | None = None
    end_at: datetime | None = None
    last_run: Run | None = None
    blocked: Blocked | None = None
    warnings: tuple[ServerWarning, ...] = ()
    owner: str | None = None
    batch: bool = False


@dataclass(frozen=True, kw_only=True)
class Declaration:
    """The answer to the list of an owner's schedules."""

    owner: str
    in_effect: bool
    """False if a newer list has superseded this one."""
    renew_after: float = named("renewAfterSeconds")
    """Time in seconds after which a running process repeats its list."""


class Schedules(Routes):
    """`app.schedules`. A schedule has a name that is unique in its queue."""

    def __init__(self, app: Codeq) -> None:
        """No schedule is declared yet."""
        super().__init__(app)
        self._declared: dict[tuple[str, str], dict[str, object]] = {}

    def declare(self, name: str, task: NewTask, **timing: Unpack[Timing]) -> None:
        """Declares a schedule in code, without a request. Each worker of its queue sets it when it starts."""
        if (task.queue, name) in self._declared:
            raise ValueError(f"the queue {task.queue!r} already has the schedule {name!r}")
        self._declared[task.queue, name] = _members(task, timing)

    def _has_declared(self, queues: Container[str]) -> bool:
        return any(queue in queues for queue, _ in self._declared)

    def list(self, queue: str | None = None) -> Listing[Schedule]:
        """Lists all schedules, or those of a queue."""
        return self._list(path("schedules"), "schedules", functools.partial(read, Schedule), {"command": queue})

    def _set_declared(self, queues: Iterable[str] | None = None) -> Flow[Sequence[Schedule]]:
        """Sets the declared schedules, or those of `queues`. Deletes none."""
        wanted = None if queues is None else frozenset(queues)
        stored = []
        for (queue, name), members in self._declared.items():
            if wanted is None or queue in wanted:
                stored.append(read(Schedule, (yield from self._send("PUT", path("schedules", queue, name), members))))
        return stored

    def _set_owned(self, owner: str) -> Flow[Declaration]:
        """Sets all declared schedules as those of `owner`, and deletes its other ones, unless a newer list is in effect.

        In that case, it logs a warning. Only a worker with `schedule_owner` repeats its list, which a rollback needs.
        """
        declaration = yield from self._declare_owned(owner)
        if not declaration.in_effect:
            log.warning(SUPERSEDED, owner)
        return declaration

    def _declare_owned(self, owner: str) -> Flow[Declaration]:
        listed = [{"command": queue, "name": name, **members} for (queue, name), members in sorted(self._declared.items())]
        answer = yield from self._send("PUT", path("schedule-owners", owner), {"schedules": listed})
        return read(Declaration, answer)

    def _set(self, name: str, task: NewTask, **timing: Unpack[Timing]) -> Flow[Schedule]:
        """Creates or replaces a schedule. Setting the same one again changes nothing."""
        return read(Schedule, (yield from self._send("PUT", path("schedules", task.queue, name), _members(task, timing))))

    def _get(self, queue: str, name: str) -> Flow[Schedule]:
        """Reads a schedule."""
        return read(Schedule, (yield from self._send("GET", path("schedules", queue, name))))

    def _delete(self, queue: str, name: str) -> Flow[None]:
        """Deletes a schedule."""
        yield from self._send("DELETE", path("schedules", queue, name))

    def _pause(self, queue: str, name: str) -> Flow[Schedule]:
        """Pauses a schedule."""
        return read(Schedule, (yield from self._send("POST", path("schedules", queue, name, "pause"))))

    def _resume(self, queue: str, name: str) -> Flow[Schedule]:
        """Resumes a schedule with its next run."""
        return read(Schedule, (yield from self._send("POST", path("schedules", queue, name, "resume"))))

    def _run(self, queue: str, name: str) -> Flow[Task]:
        """Creates a task of a schedule now."""
        return Task.parse((yield from self._send("POST", path("schedules", queue, name, "run"), is_idempotent=False)))

    set_declared, aset_declared = both(_set_declared)
    set_owned, aset_owned = both(_set_owned)
    _arepeat_owned = both(_declare_owned)[1]
    set, aset = both(_set)
    get, aget = both(_get)
    delete, adelete = both(_delete)
    pause, apause = both(_pause)
    resume, aresume = both(_resume)
    run, arun = both(_run)


def _members(task: NewTask, timing: Timing) -> dict[str, object]:
    if "counts_from_start" in timing:
        raise TypeError("remove counts_from_start; to count from 1970, give a start_at on a multiple of the interval")
    if unknown := timing.keys() - Timing.__annotations__.keys():
        raise TypeError(f"unknown argument {unknown.pop()!r}; a schedule takes {', '.join(Timing.__annotations__)}")
    if ("cron" in timing) == ("every" in timing):
        raise TypeError("a schedule needs either cron or every")
    members = task.members()
    del members["command"]
    every = seconds(timing["every"]) if "every" in timing else None
    times = {"cron": timing.get("cron"), "timeZone": timing.get("time_zone"), "intervalSeconds": every}
    bounds = {"startAt": timing.get("start_at"), "endAt": timing.get("end_at")}
    period = {name: timestamp(time) for name, time in bounds.items() if time is not None}
    schedule = {"task": members, "missed": timing.get("missed"), "overlap": timing.get("overlap"), **times, **period}
    batch = {"batch": True} if timing.get("batch") else {}
    return {name: value for name, value in {**schedule, **batch}.items() if value is not None}

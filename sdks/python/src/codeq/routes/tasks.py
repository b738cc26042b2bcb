"""Reads, finds and changes tasks that exist. `Codeq` has these methods."""

import functools
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, Unpack
from urllib.parse import quote, urlsplit

from ..calls import Attempt, Flow, Missed, Pause, Request, pause
from ..errors import Error, Problem, Refused, Unavailable
from ..options import SavedState, WhenFull, seconds
from ..task import Task
from . import operations
from .base import Listing, Routes, both, named, path, read, write
from .filter import CURRENT, Filter, parameters
from .logs import TaskLogs

WAIT_MAX = 30.0
"""Longest time in seconds that the server holds a request for a result."""
WAIT_MARGIN = 0.5
"""Time in seconds that the answer to the last request of a wait may take."""


@dataclass(frozen=True, kw_only=True)
class HistoryEntry:
    """A change of a task."""

    type: str
    """For example `created`, `claimed`, `retry` or `completed`."""
    at: datetime | None = None
    attempt: int | None = None
    from_state: str | None = named("from", default=None)
    to_state: str | None = named("to", default=None)
    reason: str | None = None
    error_type: str | None = None
    error_stack: str | None = None
    """The stack trace of a failed attempt, shortened."""
    count: int = 1
    """The number of changes for which the entry stands."""
    instance: str | None = None
    """The process of an attempt that ended without completing the task, by default `HOST:PID`."""


@dataclass(frozen=True, kw_only=True)
class WorkerInstance:
    """A process of a worker."""

    name: str = named("instance")
    """By default `HOST:PID`."""
    queues: tuple[str, ...] = named("commands")
    waiting: int
    last_claim_at: datetime
    agent: str | None = None
    host: str | None = None
    slots: int | None = None
    tasks: int | None = None
    """The number of tasks that it holds."""
    last_seen_at: datetime | None = None
    draining: bool = False
    can_drain: bool = False
    """Whether its SDK follows `Codeq.drain_worker`."""


@dataclass(frozen=True, kw_only=True)
class WorkerInfo:
    """A worker that holds tasks or has sent a request within the last hour."""

    id: str = named("workerId")
    queues: tuple[str, ...] = named("commands")
    tasks: int
    waiting: int
    """The number of its claims that wait for a task."""
    agent: str | None = None
    last_claim_at: datetime | None = None
    instances: tuple[WorkerInstance, ...] = ()


class Tasks(Routes):
    """The methods of `Codeq` for tasks that exist."""

    def _get(self, task: str) -> Flow[Task]:
        """Reads a task without its result, which `wait` reads.

        Raises `Refused` with the code `task_not_found` if it does not exist.
        """
        return Task.parse((yield from self._send("GET", path("tasks", task))))

    def _wait(self, task: str, timeout: float | None = None) -> Flow[Task]:
        """Waits until a task has ended, and returns it with its result. Raises `TimeoutError` after `timeout` seconds."""
        calls = self._app._calls
        until = math.inf if timeout is None else time.monotonic() + timeout
        polls, is_crowded = 0, False
        while True:
            left = max(until - time.monotonic(), 0)
            is_long = not is_crowded and calls.long_polls.acquire(blocking=False)
            wait = min(left, WAIT_MAX) if is_long else 0
            request = Request("GET", f"{path('tasks', task, 'result')}?waitSeconds={wait:.3f}", wait=wait)
            # A timeout of 0 reads the task once, within the usual limits.
            limit = min(left + WAIT_MARGIN, (calls.retry_for or math.inf) + wait) if timeout else None
            try:
                found = (yield from calls.call(request, limit=limit)).json()
                return Task.parse(found["task"], found["result"])
            except Error as error:
                is_crowded = error.code == "too_many_waiters"
                is_open = is_crowded or error.code == "result_not_found"
                if time.monotonic() >= until and (is_open or (timeout and not isinstance(error, Refused))):
                    raise TimeoutError(f"task {task} has not ended within {timeout:g} s") from (None if is_open else error)
                if not is_open:
                    raise
            finally:
                if is_long:
                    calls.long_polls.release()
            if not is_long:
                polls += 1
                yield Pause(min(pause(polls), max(until - time.monotonic(), 0)))

    def _cancel(self, task: str, reason: str = "", *, force: bool = False) -> Flow[Task]:
        """Cancels a task.

        If a worker has it, its handler is asked to stop, and `Task.cancel_requested` is true. With `force`, the worker loses the
        task at once.
        """
        return Task.parse((yield from self._send("POST", path("tasks", task, "cancel"), {"reason": reason, "force": force})))

    def _cancel_many(
        self, reason: str = "", *, force: bool = False, rate: int | None = None, dry_run: bool = False, **conditions: Unpack[Filter]
    ) -> Flow[operations.Operation]:
        """Starts to cancel the tasks that meet the conditions, `rate` tasks per second."""
        members = {"filter": parameters(conditions), "reason": reason, "force": force}
        return operations.start(self, path("tasks", "cancel"), members, rate, dry_run)

    def _edit(
        self,
        task: str,
        *,
        payload: object = None,
        priority: int | None = None,
        delay: float | timedelta | None = None,
        run_at: datetime | None = None,
        max_attempts: int | None = None,
        webhook: str | None = None,
        saved_state: SavedState | None = None,
    ) -> Flow[Task]:
        """Changes a waiting or dead task."""
        members = {"payload": payload, "priority": priority, "maxAttempts": max_attempts, "webhook": webhook}
        members |= {"delaySeconds": None if delay is None else seconds(delay), "runAt": write(run_at), "savedState": saved_state}
        return Task.parse((yield from self._send("PATCH", path("tasks", task), members)))

    def _redrive(
        self,
        task: str,
        *,
        payload: object = None,
        priority: int | None = None,
        delay: float | timedelta = 0,
        keep_attempts: bool = False,
        saved_state: SavedState | None = None,
        force: bool | None = None,
    ) -> Flow[Task]:
        """Puts a task that has ended back into its queue.

        `force` ignores unique keys, the order, the size limit and the state of the batch. It is off by default.
        """
        members = operations.redrive_members(delay, keep_attempts, saved_state, priority, force) | {"payload": payload}
        return Task.parse((yield from self._send("POST", path("tasks", task, "redrive"), members, is_idempotent=False)))

    def _retry_many(
        self,
        *,
        delay: float | timedelta = 0,
        keep_attempts: bool = False,
        saved_state: SavedState | None = None,
        force: bool | None = None,
        when_full: WhenFull | None = None,
        rate: int | None = None,
        dry_run: bool = False,
        **conditions: Unpack[Filter],
    ) -> Flow[operations.Operation]:
        """Starts to retry the dead and failed tasks that meet the conditions, `rate` tasks per second.

        `state` can also select cancelled tasks, and delayed ones, which then run now. `force` is that of `redrive`.
        """
        members = operations.redrive_members(delay, keep_attempts, saved_state, force=force)
        members |= {"whenFull": when_full, "filter": parameters(conditions)}
        return operations.start(self, path("tasks", "retry"), members, rate, dry_run)

    def _artifact(self, task: str, name: str) -> Flow[bytes]:
        """Downloads a file of a result whose content the server stores."""
        calls = self._app._calls
        answer = yield from calls.call(Request("GET", f"{path('tasks', task, 'artifacts')}/{quote(name)}", may_redirect=True))
        if answer.status < 300:
            return answer.body
        # Another member has the file. The request carries the token, so it goes only to a configured server.
        target = urlsplit(answer.location or "")
        url = f"{target.scheme}://{target.netloc}"
        if url not in calls.endpoints:
            raise Unavailable(f"the artifact is at {answer.location}; if {url} is a member, add it to the endpoints")
        reply = yield Attempt(url, Request("GET", target.path), calls.timeout)
        assert reply
        if isinstance(reply, Missed):
            raise Unavailable(f"the member that has the artifact does not answer: {reply.why}")
        if reply.status != 200:
            problem = Problem.parse(reply.status, reply.body)
            raise problem.as_error() if problem else Unavailable(f"{url}: status {reply.status}")
        return reply.body

    def _logs(self, task: str) -> Flow[TaskLogs]:
        """Reads the lines that the handlers of a task have logged."""
        return read(TaskLogs, (yield from self._send("GET", path("tasks", task, "logs"))))

    def _drain_worker(self, instance: str) -> Flow[WorkerInstance]:
        """Tells the process `instance` to claim no more tasks, and to end when its running tasks have."""
        return read(WorkerInstance, (yield from self._send("POST", path("workers", instance, "drain"), {})))

    get, aget = both(_get)
    wait, await_task = both(_wait)
    cancel, acancel = both(_cancel)
    cancel_many, acancel_many = both(_cancel_many)
    edit, aedit = both(_edit)
    redrive, aredrive = both(_redrive)
    retry_many, aretry_many = both(_retry_many)
    artifact, aartifact = both(_artifact)
    logs, alogs = both(_logs)
    drain_worker, adrain_worker = both(_drain_worker)

    def find(
        self,
        *,
        order: Literal["-created", "created", "-finished", "queue"] | None = None,
        with_data: bool = False,
        on_progress: Callable[[int], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Listing[Task]:
        """Lists the tasks that meet the conditions. They have their payloads and results only `with_data`.

        A search in payloads can take long. After each page, `on_progress` gets the number of tasks that the server has
        examined so far. An exception that it raises ends the search.
        """
        query = parameters(conditions) | {"order": order, "include": "payload,result" if with_data else None}
        return self._list(path("tasks"), "tasks", Task.parse, query, first_page=CURRENT, on_progress=on_progress)

    def history(self, task: str) -> Listing[HistoryEntry]:
        """Lists the changes of a task, the oldest first."""
        return self._list(path("tasks", task, "history"), "entries", _history_entry)

    def workers(self, queue: str | None = None) -> Listing[WorkerInfo]:
        """Lists the workers of the tenant, or those of one queue."""
        return self._list(path("workers"), "workers", functools.partial(read, WorkerInfo), {"command": queue})


def _history_entry(members: dict[str, Any]) -> HistoryEntry:
    return read(HistoryEntry, members | {"instance": members.get("actor", {}).get("instance")})

"""A server in the memory of the process, for tests. `Codeq.testing` creates it.

It runs handlers in this process: when a test calls `TestServer.run`, or when it waits for a result. Delays are skipped.
It refuses invalid options like the server. It follows only some other rules, and warns of the rest.
`LocalServer` starts the real one.
"""

from __future__ import annotations

import asyncio
import base64
import contextvars
import json
import threading
import time
from collections.abc import Callable, Coroutine
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, unquote

from .attempts import STATE_MAX, STATE_TOO_LARGE
from .calls import Answer, Attempt, Pause, Request
from .convert import dump
from .errors import Problem, Refused
from .execution import Execution
from .hooks import Event, EventKind, emit
from .job import Job, context_of
from .local_server import LocalServer
from .logs import LogBuffer
from .memory_batches import MemoryBatches
from .memory_sessions import MemorySessions
from .once import Once
from .options import FIELDS
from .session import PREFIX
from .task import ENDED, Task
from .task_rules import check_batch, check_progress, check_task
from .transport import Transport

if TYPE_CHECKING:
    from .app import Codeq

__all__ = ["LocalServer", "TestServer"]

TASKS = "/v1/codeq/tasks"
BATCHES = "/v1/codeq/batches"
SCHEDULES = "/v1/codeq/schedules/"
OWNERS = "/v1/codeq/schedule-owners/"
HONOURED = frozenset({"key", "key_mode", "max_attempts", "labels"})
"""The options of tasks that have their effect here. Each other one causes a warning."""
PAYLOAD_MAX = 1 << 20
"""Default of the server's `limits.maxPayloadBytes`."""
RELEASES_MAX = 100
"""A test that returns a task more often than this fails, because it would never end."""
DISCARDED = {"field": "payload", "detail": "the task with this key is running, so the new payload is discarded; use debounce"}


class TestServer(Transport):
    """Keeps the tasks of a test, and runs their handlers."""

    __test__ = False  # pytest would collect this class.

    def __init__(self, app: Codeq) -> None:
        """`app` has the handlers."""
        self._app = app
        self._tasks: dict[str, dict[str, Any]] = {}
        self._records: dict[str, dict[str, Any]] = {}
        self._keys: dict[tuple[str, str], str] = {}
        self._files: dict[tuple[str, str], bytes] = {}
        self._logs: dict[str, dict[Job, LogBuffer]] = {}
        self._batches = MemoryBatches(self._enqueue, self._records, self._ignore)
        self._requests: dict[str, dict[str, Any]] = {}
        self._sessions = MemorySessions()
        self._once = Once()
        self._lock = threading.RLock()
        """Makes creating and claiming a task atomic. Handlers run without the lock, because they may create tasks in any thread."""

    def tasks(self, queue: str | None = None) -> list[Task]:
        """Returns the tasks so far, the oldest first."""
        found = [task for task in self._tasks.values() if queue in (None, task["command"])]
        return [Task.parse(task, self._records.get(task["id"])) for task in found]

    def run(self) -> list[Task]:
        """Runs the waiting tasks until none is left, also those that handlers create. Returns the tasks that ended.

        A failed attempt is repeated at once while attempts are left. Tasks of queues without a handler here stay as they are.
        """
        ended = []
        while task := next((task for task in self._tasks.values() if self._can_work(task)), None):
            self._work(task)
            ended.append(task["id"])
        return [Task.parse(self._tasks[name], self._records.get(name)) for name in ended]

    def _ignore(self, what: str) -> None:
        self._once.warn("the test mode ignores %s; codeq.testing.LocalServer has the rules of the server", what)

    def _can_work(self, task: dict[str, Any]) -> bool:
        is_waiting = task["state"] in ("READY", "DELAYED") and task["command"] in self._app.tasks
        return is_waiting and not (task.get("idempotencyMode") == "debounce" and self._has_running_rival(task))

    def _has_running_rival(self, task: dict[str, Any]) -> bool:
        running = (each for each in list(self._tasks.values()) if each["state"] == "LEASED")
        return any((each["command"], each.get("idempotencyKey")) == (task["command"], task["idempotencyKey"]) for each in running)

    def _work(self, task: dict[str, Any]) -> None:
        with self._lock:
            if not self._can_work(task):
                return
            task["state"] = "LEASED"
        function, releases = self._app.tasks[task["command"]], 0
        if function.many:
            self._ignore("size and linger of task_many")
        while task["state"] not in ENDED:
            task["attempts"] += 1
            job = Job(Task.parse(task), self._app, self._log)
            # Failed assertions of pytest and Ctrl-C are no outcomes; they end the test.
            [outcome] = context_of(job).run(Execution(function, [job], self._app.middleware).run, _finish, (Exception, SystemExit))
            job._log_to = None
            report = outcome.report
            if outcome.delay or (report and report.delay):
                self._ignore("the delay of Retry and Release")
            kind: EventKind = "failed"
            if report is None:
                releases += 1
                task["attempts"] -= 1
                if releases > RELEASES_MAX:
                    raise RuntimeError(f"the handler returned task {job.id} {releases} times")
                kind = "released"
            elif report.error is None:
                self._end(task, "COMPLETED", result=report.result, artifacts=self._store(job))
                kind = "completed"
            elif not report.is_retry:
                self._end(task, "FAILED", error=report.error, **report.cause)
            elif task["attempts"] >= task["maxAttempts"]:
                self._end(task, "DEAD", error=report.error, **report.cause)
            else:
                task["lastError"], kind = report.error, "retried"
            emit(self._app.hooks, Event(kind, job.task, outcome.error))

    def _log(self, job: Job, line: bytes) -> None:
        with self._lock:
            self._tasks[job.id]["hasLogs"] = True
            self._logs.setdefault(job.id, {}).setdefault(job, LogBuffer()).add(line)

    def _store(self, job: Job) -> list[dict[str, Any]]:
        """Keeps the artifacts of a job, and returns them as a result lists them."""
        for each in job.artifacts:
            if "contentBase64" in each:
                self._files[job.id, f"artifacts/{each['name']}"] = base64.b64decode(each["contentBase64"])
        return [{"url": f"{TASKS}/{job.id}/artifacts/{each['name']}", **each} for each in job.artifacts]

    def _end(self, task: dict[str, Any], state: str, **record: Any) -> None:
        with self._lock:
            task["state"] = state
            self._records[task["id"]] = record
            if state == "COMPLETED":
                task.pop("savedState", None)
            self._batches.advance()

    # The protocol of the server, as far as applications use it

    def pause(self, step: Pause) -> None:
        """Skips pauses."""

    def send(self, attempt: Attempt) -> Answer:
        """Answers a request."""
        try:
            return self._route(attempt.request)
        except Refused as refusal:
            return _answer(refusal.problem.status, _members_of(refusal.problem))

    def _route(self, request: Request) -> Answer:
        route, _, query = request.path.partition("?")
        unsupported = _problem(404, "route_not_found", f"the test mode does not support {request.method} {route}")
        body = json.loads(request.body) if request.body else {}
        if request.method == "PUT" and route.startswith((SCHEDULES, OWNERS)):
            _check_schedules(route, body)
            self._ignore("schedules")
            return _answer(200, _as_set(route, body))
        for option, member in (("on_redrive", "onRedrive"), ("when_full", "whenFull")):
            if member in body:
                self._ignore(f"the option {option}")
        if route.startswith(BATCHES):
            if "include=" in request.path:
                self._ignore("the options children and final of results")
            below, key = route.removeprefix(BATCHES).strip("/"), (request.headers or {}).get("Idempotency-Key", "")
            if "tasks" in body:
                check_batch(body)
            queues = parse_qs(query).get("command")
            return self._of_batches(lambda: self._batches.answer(request.method, below, body, key, queues)) or unsupported
        path = route.removeprefix(TASKS).strip("/")
        if (
            not route.startswith(TASKS)
            or request.method not in ("GET", "POST")
            or (request.method, path) in (("GET", ""), ("POST", "retry"))
        ):
            return unsupported
        if request.method == "POST" and path in ("", "batch"):
            with self._lock:
                tasks = body["tasks"] if path else [body]
                created = [self._create(task, f"tasks[{place}]." if path else "") for place, task in enumerate(tasks)]
            return _answer(200, {"results": created}) if path else _single(created[0])
        name, _, action = path.partition("/")
        task = self._tasks.get(unquote(name))
        if task is None:
            return _problem(404, "task_not_found", "the test has no task with this id")
        if action == "result":
            self._work(task)
            if task["state"] not in ENDED:
                time.sleep(min(request.wait, 0.01))  # Another thread may run the task.
                return _problem(404, "result_not_found", "the task has not finished")
            return _answer(200, {"task": task, "result": self._records[task["id"]]})
        if action == "logs":
            with self._lock:
                return _answer(200, {"logs": [_shown(job, kept) for job, kept in self._logs.get(task["id"], {}).items()]})
        if action in ("save", "children") and task["state"] != "LEASED":
            return _problem(409, "lease_lost", "the lease has ended")
        if action == "save":
            return self._save(task, body["state"])
        if action == "children":
            check_batch(body.get("batch", body))
            return self._of_batches(lambda: self._batches.add_children(task, body)) or unsupported
        if action == "cancel":
            if task["state"] in ENDED:
                return _problem(409, "already_finished", "the task has ended")
            if task["state"] == "LEASED" and not body.get("force"):
                self._ignore("that a running task is only asked to stop")
            self._end(task, "CANCELLED", error=body.get("reason", ""))
        elif action == "heartbeat":
            check_progress(body)
            task |= {"progress": body["progress"], "progressText": body["progressText"]}
            return _answer(200, {"cancelRequested": task["state"] == "CANCELLED"})
        elif action.startswith("artifacts/"):
            content = self._files.get((task["id"], unquote(action)))
            return _problem(404, "artifact_not_found", "the task has no such artifact") if content is None else Answer(200, content)
        elif action:
            return unsupported
        return _answer(200, task)

    async def asend(self, attempt: Attempt) -> Answer:
        """Answers a request."""
        return self.send(attempt)

    def _of_batches(self, answer: Callable[[], dict[str, Any] | None]) -> Answer | None:
        with self._lock:
            members = answer()
        return None if members is None else _answer(200, members)

    def _save(self, task: dict[str, Any], changes: dict[str, Any]) -> Answer:
        with self._lock:
            state = task.get("savedState", {}) | changes
            if sum(len(name.encode()) + len(dump(value)) for name, value in state.items()) > STATE_MAX:
                return _problem(413, STATE_TOO_LARGE, f"the saved state would exceed {STATE_MAX} bytes")
            task["savedState"] = state
        return _answer(200, {"ok": True})

    def _create(self, new: dict[str, Any], prefix: str) -> dict[str, Any]:
        try:
            check_task(new, prefix)
            if earlier := self._sessions.earlier_task(new):
                return {"task": earlier}
        except Refused as refusal:
            return _members_of(refusal.problem)
        key = new["command"], new["idempotencyKey"]
        first, mode = self._tasks.get(self._keys.get(key, "")), new.get("idempotencyMode", "window")
        if first and mode == "window" and first["payload"] != new["payload"]:
            return {"status": 409, "code": "idempotency_conflict", "error": "the key belongs to another payload", "definite": True}
        if first and mode == "window" and self._requests[first["id"]] != new:
            self._ignore("that a repeated key has other options")
        if first and (mode == "window" or first["state"] not in ENDED):
            if mode in ("replace", "debounce") and first["state"] != "LEASED":
                self._end(first, "CANCELLED", error="REPLACED")
            elif mode == "replace":
                return {"task": first | {"warnings": [DISCARDED]}}
            elif mode != "debounce":
                return {"task": first}
        task = self._enqueue(new)
        if new["idempotencyKey"].startswith(PREFIX):
            del task["idempotencyKey"]  # As at the server, a task does not show the key of a session.
        task.pop("sessionKey", None)
        self._sessions.remember(new, task)
        self._keys[key], self._requests[task["id"]] = task["id"], new
        return {"task": task}

    def _enqueue(self, new: dict[str, Any]) -> dict[str, Any]:
        for option, (field, _) in FIELDS.items():
            if field in new and option not in HONOURED:
                self._ignore(f"the option {option}")
        if len(dump(new.get("payload"))) > PAYLOAD_MAX:
            self._ignore("the limit for the size of a payload")
        now = datetime.now(UTC).isoformat()
        task = {"id": f"test-{len(self._tasks) + 1}", "createdAt": now, "attempts": 0, "maxAttempts": 5, "state": "READY", **new}
        if new.get("delaySeconds") or new.get("runAt"):
            task["state"] = "DELAYED"
        self._tasks[task["id"]] = task
        return task


def _finish(result: Coroutine[Any, Any, Any]) -> Any:
    """Runs the coroutine of a handler to its end, in a thread if this one already runs an event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return asyncio.run(result)
    outcome: list[Any] = []

    def run() -> None:
        try:
            outcome.extend([asyncio.run(result), None])
        except BaseException as error:
            outcome.extend([None, error])

    # The thread gets the context of the handler, so that `current_job` works there.
    thread = threading.Thread(target=contextvars.copy_context().run, args=[run])
    thread.start()
    thread.join()
    if outcome[1]:
        raise outcome[1]
    return outcome[0]


def _check_schedules(route: str, body: dict[str, Any]) -> None:
    """Checks the task of a schedule, or the tasks in the list of an owner."""
    if route.startswith(SCHEDULES):
        check_task({"command": unquote(route.split("/")[-2]), **body["task"]}, "task.")
    for place, schedule in enumerate(body.get("schedules", ())):
        check_task({"command": schedule["command"], **schedule["task"]}, f"schedules[{place}].task.")


def _as_set(route: str, body: dict[str, Any]) -> dict[str, Any]:
    """Returns the answer to a schedule, or to the list of an owner, that never runs."""
    *_, queue, name = map(unquote, route.split("/"))
    if route.startswith(OWNERS):
        return {"owner": name, "inEffect": True, "renewAfterSeconds": 30}
    return {"command": queue, "name": name, "timeZone": "UTC", "missed": "once", "paused": False, "runs": 0, **body}


def _shown(job: Job, kept: LogBuffer) -> dict[str, Any]:
    """Returns the log of an attempt as the server shows it."""
    pieces = kept.pieces()
    omitted = pieces[-1].end - sum(len(piece.content) for piece in pieces)
    text = f"\n... {omitted} bytes are missing ...\n".join(piece.content.decode() for piece in pieces)
    return {"attempt": job.attempt, "text": text, "omittedBytes": omitted}


def _answer(status: int, members: dict[str, Any]) -> Answer:
    return Answer(status, json.dumps(members).encode())


def _single(created: dict[str, Any]) -> Answer:
    return _answer(202, created["task"]) if "task" in created else _answer(created["status"], created)


def _problem(status: int, code: str, text: str) -> Answer:
    return _answer(status, _members_of(Problem(status, code, text, definite=True)))


def _members_of(problem: Problem) -> dict[str, Any]:
    return {"status": problem.status, "code": problem.code, "detail": problem.text, "field": problem.field, "definite": True}

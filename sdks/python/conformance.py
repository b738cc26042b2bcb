"""The subject of the conformance scenarios. The protocol is described in sdks/conformance/README.md.

It uses the blocking API. With `--async`, it uses the asyncio API and an asynchronous handler.
"""

import asyncio
import functools
import json
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, Future
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import asdict, dataclass
from typing import Any, cast

from codeq import (
    BatchResult,
    Codeq,
    Creation,
    Dependency,
    Error,
    Fail,
    Interruption,
    Job,
    Middleware,
    MissingResult,
    NewTask,
    Release,
    Retry,
    Task,
    TaskHandle,
    TaskOptions,
    WorkerOptions,
    current_job,
)
from codeq.worker import Worker

IS_ASYNC = "--async" in sys.argv
LOOP = asyncio.new_event_loop()
"""Runs the creations with `--async`. Only the calls of one loop can share a request."""
OUTPUT = threading.Lock()
DESCRIBE = {"act": "describe"}
"""What a handler does if the payload is `null`."""
TRACE_PARENT: ContextVar[str | None] = ContextVar("trace_parent", default=None)


class Tracing(Middleware):
    """Sends the trace context of the current command."""

    @contextmanager
    def around_create(self, creation: Creation) -> Iterator[None]:
        """Adds the header."""
        if parent := TRACE_PARENT.get():
            creation.headers["traceparent"] = parent
        yield


def new_client(timeout_ms: int | None) -> Codeq:
    """Returns a client with a time limit."""
    client = Codeq() if timeout_ms is None else Codeq(retry_for=timeout_ms / 1000)
    client.use(Tracing())
    return client


client_for = functools.cache(new_client)
app = client_for(None)
worker: Worker | None = None
stopped: Worker | None = None
working: threading.Thread | None = None
counts_interrupted = False
creations: dict[int, Future[TaskHandle[Any]]] = {}
"""The running creations with `--async`, by the id of their command."""


def write(**members: object) -> None:
    """Writes a reply or an event."""
    with OUTPUT:
        print(json.dumps(members), flush=True)


def reading(ended: Dependency | BatchResult) -> dict[str, Any]:
    """Reads the value of a task with the accessor that fails."""
    try:
        return {"value": ended.require_value()}
    except MissingResult as error:
        return {"error": str(error)}


def outcome(payload: dict[str, Any]) -> dict[str, Any]:
    """Ends the handler as the payload says."""
    error = payload.get("error", "")
    match payload["act"]:
        case "fail":
            raise Fail(error)
        case "retry":
            raise Retry(error, after=payload["afterMs"] / 1000 if "afterMs" in payload else None)
        case "throw":
            raise RuntimeError(error)
        case "release":
            raise Release
        case "create":
            return {"task": app.create(payload["queue"], payload["payload"]).id}
        case "inputs":
            return {name: reading(each) for name, each in current_job().task.depends_on.items()}
        case "collect":
            rows = current_job().batch_results(queue=payload["queues"])
            return {"rows": [{"queue": row.queue, "parent": row.parent, "state": row.state, **reading(row)} for row in rows]}
        case "large":
            return {"text": "x" * payload["bytes"]}
        case "garble":
            if payload.get("inResult"):
                return {"text": "before \udcff after"}
            raise RuntimeError("before \udcff after")
        case "describe":
            task = current_job().task
            return {
                "dependsOn": {name: each.result for name, each in task.depends_on.items()},
                "batchId": task.batch_id,
                "scheduledForMs": task.scheduled_for and round(task.scheduled_for.timestamp() * 1000),
                "traceParent": task.trace_parent,
            }
        case _:
            return cast("dict[str, Any]", payload.get("value"))


def log(job: Job, payload: dict[str, Any]) -> None:
    """Logs the lines of the payload."""
    for line in payload.get("log", []):
        job.log(line)


def interrupted(reason: Interruption) -> None:
    """Reports an interruption and ends the attempt."""
    write(event="interrupted", task=current_job().id, reason=reason.value)
    raise Release if reason is Interruption.STOPPING and not counts_interrupted else Retry("interrupted")


def act(payload: dict[str, Any] = DESCRIBE) -> dict[str, Any]:
    """Processes a task in a thread."""
    if payload["act"] == "nothing":
        return {}
    job = current_job()
    log(job, payload)
    write(event="started", task=job.id, attempt=job.attempt)
    try:
        if payload["act"] == "hang":
            time.sleep(payload["ms"] / 1000)
        if payload["act"] == "sleep" and (reason := job.wait(payload["ms"] / 1000)):
            interrupted(reason)
        while payload["act"] == "progress":
            with suppress(Error):
                job.progress(50)
            if reason := job.wait(0.1):
                interrupted(reason)
        return outcome(payload)
    finally:
        write(event="finished", task=job.id)


async def aact(payload: dict[str, Any] = DESCRIBE) -> dict[str, Any]:
    """Processes a task in the event loop."""
    if payload["act"] == "nothing":
        return {}
    job = current_job()
    log(job, payload)
    write(event="started", task=job.id, attempt=job.attempt)
    try:
        if payload["act"] == "hang":
            await asyncio.sleep(payload["ms"] / 1000)
        if payload["act"] == "sleep" and (reason := await job.await_interruption(payload["ms"] / 1000)):
            interrupted(reason)
        while payload["act"] == "progress":
            with suppress(Error):
                await job.aprogress(50)
            if reason := await job.await_interruption(0.1):
                interrupted(reason)
        return outcome(payload)
    finally:
        write(event="finished", task=job.id)


def act_on_many(payloads: list[dict[str, Any]]) -> list[dict[str, Any] | Exception]:
    """Processes several tasks in one call."""
    for job, payload in zip(current_job().group, payloads, strict=True):
        log(job, payload)
    write(event="called", tasks=[job.id for job in current_job().group])
    return [Fail(each["error"]) if each["act"] == "fail" else outcome(each) for each in payloads]


@dataclass
class Cleaning:
    """The record of the typed handlers."""

    dry: bool = False
    days: int = 0


def clean_1(cleaning: Cleaning) -> dict[str, Any]:
    """Version 1 of the typed handler."""
    return asdict(cleaning)


def clean_2(cleaning: Cleaning, notify: bool = False) -> dict[str, Any]:
    """Version 2 of the typed handler."""
    return {**asdict(cleaning), "notify": notify}


VERSIONS: dict[int, Callable[..., Any]] = {1: clean_1, 2: clean_2}


def new_worker(members: dict[str, Any]) -> Worker:
    """Configures the worker of the command `work`. Each version of the code is an application of its own."""
    own = Codeq() if "owner" in members or "version" in members else app
    for queue in set(members["queues"]) - set(own.tasks):
        if "version" in members:
            own.task(queue)(VERSIONS[members["version"]])
        elif "many" in members:
            own.task_many(queue, size=members["many"], linger=1)(act_on_many)
        else:
            own.task(queue)(aact if IS_ASYNC else act)
    for each in members.get("schedules", ()):
        own.schedules.declare(each["name"], NewTask(each["queue"], each["payload"]), every=each["intervalMs"] / 1000)
    settings: WorkerOptions = {"slots": members["slots"], "lease": members["leaseMs"] / 1000}
    settings["count_interrupted"] = counts_interrupted
    if "owner" in members:
        settings["schedule_owner"] = members["owner"]
    return own.worker(members["queues"], **settings)


def work(running: Worker) -> None:
    """Runs a worker, and reports it if the worker ends by itself."""
    try:
        running.run()
    except Error as error:
        write(event="ended", code=error.code)
    else:
        if running is not stopped:
            write(event="drained")


def options(members: dict[str, Any]) -> TaskOptions:
    """Reads the options of the command `create`."""
    found: TaskOptions = {}
    if "priority" in members:
        found["priority"] = members["priority"]
    if "delayMs" in members:
        found["delay"] = members["delayMs"] / 1000
    if "maxAttempts" in members:
        found["max_attempts"] = members["maxAttempts"]
    if "key" in members:
        found["key"] = members["key"]
    if "keyMode" in members:
        found["key_mode"] = members["keyMode"]
    if "attemptTimeoutMs" in members:
        found["attempt_timeout"] = members["attemptTimeoutMs"] / 1000
    return found


def create(client: Codeq, members: dict[str, Any]) -> str:
    """Runs the command `create` and returns the id of the task."""
    TRACE_PARENT.set(members.get("traceParent"))
    if IS_ASYNC:
        call = asyncio.run_coroutine_threadsafe(client.acreate(members["queue"], members["payload"], **options(members)), LOOP)
        creations[members["id"]] = call
        try:
            return call.result().id
        finally:
            del creations[members["id"]]
    return client.create(members["queue"], members["payload"], **options(members)).id


def run(members: dict[str, Any]) -> dict[str, object]:
    """Runs a command and returns the members of its reply."""
    global worker, stopped, working, counts_interrupted  # noqa: PLW0603 - the subject has one worker
    match members["command"]:
        case "create" if members.get("fresh"):
            with closing(new_client(members.get("timeoutMs"))) as client:
                return {"task": create(client, members)}
        case "create":
            return {"task": create(client_for(members.get("timeoutMs")), members)}
        case "abort":
            if call := creations.get(members["call"]):
                call.cancel()
            return {"ok": IS_ASYNC}  # A thread cannot be cancelled.
        case "createTyped":
            with closing(Codeq()) as client:
                clean = client.task(members["queue"])(VERSIONS[members["version"]])
                more = {"notify": members["notify"]} if members["version"] == 2 and "notify" in members else {}
                return {"task": clean.create(Cleaning(members["dry"], members["days"]), **more).id}
        case "createMany":
            created = client_for(members.get("timeoutMs")).create_many(members["queue"], members["payloads"])
            return {"tasks": [task.id if isinstance(task, Task) else None for task in created]}
        case "await":
            try:
                task = app.wait(members["task"], members["timeoutMs"] / 1000)
            except TimeoutError:
                return {"state": None}
            error = {"error": task.error, "errorType": task.error_type, "errorStack": task.error_stack}
            return {"state": task.state, "result": task.result, **error}
        case "cancel":
            return {"state": app.cancel(members["task"]).state}
        case "schedule":
            app.schedules.set(members["name"], NewTask(members["queue"], members["payload"]), every=members["intervalMs"] / 1000)
            return {"ok": True}
        case "work":
            counts_interrupted = members.get("countInterrupted", False)
            worker = new_worker(members)
            working = threading.Thread(target=work, args=[worker], daemon=True)
            working.start()
            return {"ok": True}
        case "stop":
            assert worker and working
            stopped = worker
            worker.stop(drain=members["graceMs"] / 1000 if "graceMs" in members else None)
            working.join()
            return {"ok": True}
        case other:
            return {"code": "unknown_command", "definite": True, "error": other}


def answer(members: dict[str, Any]) -> None:
    """Runs a command and writes its reply."""
    try:
        reply = run(members)
    except Error as error:
        reply = {"code": error.code, "definite": error.definite, "error": str(error)}
    except CancelledError:
        reply = {"code": "aborted", "definite": False, "error": "the call is cancelled"}
    write(id=members["id"], **reply)


if IS_ASYNC:
    threading.Thread(target=LOOP.run_forever, daemon=True).start()
for line in sys.stdin:
    threading.Thread(target=answer, args=[json.loads(line)], daemon=True).start()

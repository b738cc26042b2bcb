"""The subject of the conformance scenarios. The protocol is described in sdks/conformance/README.md.

It uses the blocking API. With `--async`, it uses the asyncio API and an asynchronous handler.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
from typing import Any, cast

from codeq import Codeq, Error, Fail, Interruption, Release, Retry, Task, TaskOptions, current_job
from codeq.worker import Worker

IS_ASYNC = "--async" in sys.argv
OUTPUT = threading.Lock()

app = Codeq()
worker: Worker | None = None


def write(**members: object) -> None:
    """Writes a reply or an event."""
    with OUTPUT:
        print(json.dumps(members), flush=True)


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
        case _:
            return cast("dict[str, Any]", payload.get("value"))


def interrupted(reason: Interruption) -> None:
    """Reports an interruption and ends the attempt."""
    write(event="interrupted", task=current_job().id, reason=reason.value)
    raise Release if reason is Interruption.STOPPING else Retry("interrupted")


def act(payload: dict[str, Any]) -> dict[str, Any]:
    """Processes a task in a thread."""
    if payload["act"] == "nothing":
        return {}
    job = current_job()
    write(event="started", task=job.id, attempt=job.attempt)
    try:
        if payload["act"] == "sleep" and (reason := job.wait(payload["ms"] / 1000)):
            interrupted(reason)
        return outcome(payload)
    finally:
        write(event="finished", task=job.id)


async def aact(payload: dict[str, Any]) -> dict[str, Any]:
    """Processes a task in the event loop."""
    if payload["act"] == "nothing":
        return {}
    job = current_job()
    write(event="started", task=job.id, attempt=job.attempt)
    try:
        if payload["act"] == "sleep" and (reason := await job.await_interruption(payload["ms"] / 1000)):
            interrupted(reason)
        return outcome(payload)
    finally:
        write(event="finished", task=job.id)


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
    return found


def run(members: dict[str, Any]) -> dict[str, object]:
    """Runs a command and returns the members of its reply."""
    global worker  # noqa: PLW0603 - the subject has one worker
    match members["command"]:
        case "create":
            client = Codeq(retry_for=members["timeoutMs"] / 1000) if "timeoutMs" in members else app
            if IS_ASYNC:
                return {"task": asyncio.run(client.acreate(members["queue"], members["payload"], **options(members))).id}
            return {"task": client.create(members["queue"], members["payload"], **options(members)).id}
        case "createMany":
            created = app.create_many(members["queue"], members["payloads"])
            return {"tasks": [task.id if isinstance(task, Task) else None for task in created]}
        case "await":
            try:
                task = app.wait(members["task"], members["timeoutMs"] / 1000)
            except TimeoutError:
                return {"state": None}
            return {"state": task.state, "result": task.result, "error": task.error}
        case "cancel":
            return {"state": app.cancel(members["task"]).state}
        case "work":
            for queue in members["queues"]:
                if queue not in app.tasks:
                    app.task(queue)(aact if IS_ASYNC else act)
            worker = app.worker(members["queues"], slots=members["slots"], lease=members["leaseMs"] / 1000, stop=2)
            worker.__enter__()
            return {"ok": True}
        case "stop":
            assert worker
            worker.stop(drain=members["graceMs"] / 1000)
            worker.join()
            return {"ok": True}
        case other:
            return {"code": "unknown_command", "definite": True, "error": other}


def answer(members: dict[str, Any]) -> None:
    """Runs a command and writes its reply."""
    try:
        reply = run(members)
    except Error as error:
        reply = {"code": error.code, "definite": error.definite, "error": str(error)}
    write(id=members["id"], **reply)


for line in sys.stdin:
    threading.Thread(target=answer, args=[json.loads(line)], daemon=True).start()

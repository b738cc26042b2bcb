"""Converts between the messages of kombu and tasks.

The payload of a Celery task in JSON begins with `task`, `args` and `kwargs`, so that lists show them. These are the body itself,
not a copy: an edit of the payload changes the call. Any other body is in `body` (text) or `bodyBase64`.
"""

import base64
import json
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

from kombu import compression
from kombu.utils import json as kombu_json

from ..convert import dump
from ..options import NewTask, TaskOptions
from ..task import Task, read_time

Raw = dict[str, Any]
"""A message as the virtual transports of kombu pass it around."""

JSON = "application/json"
LABEL_MAX = 128
"""Limit of the server for the value of a label, in bytes. The payload has the whole value."""
CALL_LABEL = "celery.id"
"""The server has an index for this label."""
EARLY_MAX = timedelta(seconds=1)
"""Time for which a worker waits for the `eta` of a claimed task, if the clock of the server is ahead."""
PLAIN_MAX = 512 << 10
"""Size in bytes above which the body of a workflow is compressed. In Base64, it then still fits into a payload of 1 MiB."""


def queue_of(name: str) -> str:
    """Returns the name of a kombu queue at the server. Each byte that is not allowed there becomes `:XX`."""
    return re.sub(b"[^A-Za-z0-9._:-]", lambda found: b":%02X" % found[0][0], name.encode()).decode()


def to_task(queue: str, message: Raw, priority: int) -> NewTask:
    """Returns the task for a message."""
    properties = {name: value for name, value in message["properties"].items() if name not in ("delivery_tag", "body_encoding")}
    # kombu's encoder marks dates, decimals and bytes, so that its decoder restores them.
    headers, properties = json.loads(kombu_json.dumps([message["headers"], properties]))
    options = TaskOptions(priority=priority)
    payload: dict[str, Any] = {}
    if "task" in headers:
        payload["task"] = headers.pop("task")
        for name in headers.keys() & {"argsrepr", "kwargsrepr"}:
            headers[name] = headers[name] and printable(headers[name])
        names = {"celery.task": payload["task"], CALL_LABEL: message["headers"].get("id")}
        options["labels"] = {name: label_of(text) for name, text in names.items() if text}
        if eta := header_time(headers, "eta"):
            options["run_at"] = eta
    elif properties.get("expiration") is not None:
        # An expired Celery task must still reach a worker, which records it as revoked.
        options["expires_in"] = max(float(properties["expiration"]), 1) / 1000
    payload |= ("task" in payload and _call(message)) or _opaque(message)
    return NewTask(queue_of(queue), payload | {"headers": headers, "properties": properties}, **options)


def compressed(message: Raw) -> Raw:
    """Returns a large message as with the option `compression`, which every worker reads."""
    body = message["body"]
    if len(body) <= PLAIN_MAX or message["headers"].get("compression"):
        return message
    packed, kind = compression.compress(body, "zlib")
    # bzip2 is slower, and better for the ids of tasks. Python can be built without it.
    if len(packed) > PLAIN_MAX and "application/x-bz2" in compression.encoders():
        packed, kind = compression.compress(body, "bzip2")
    if len(packed) > len(body) * 3 // 4:
        return message
    return message | {"body": packed, "headers": message["headers"] | {"compression": kind}}


def label_of(value: object) -> str:
    """Returns the beginning of `value` that fits into a label, with `?` for each control character."""
    return re.sub("[\x00-\x1f\x7f-\x9f]", "?", str(value)).encode()[:LABEL_MAX].decode(errors="ignore")


def printable(value: object) -> str:
    """Returns `value` as text without surrogates, which the name of a file can contain and UTF-8 cannot."""
    return str(value).encode(errors="backslashreplace").decode()


def header_time(headers: dict[str, Any], name: str) -> datetime | None:
    """Returns the time in a header, unless it is invalid or has no zone. Celery's worker deals with those."""
    with suppress(ValueError):
        if isinstance(headers.get(name), str) and (time := read_time(headers[name])).tzinfo:
            return time
    return None


def end_countdown(message: Raw, task: Task) -> None:
    """Removes the `eta` of a task that the server has delayed and now grants before that time, as after a redrive."""
    headers = message["headers"]
    was_delayed = "celery.task" in task.labels or headers.get("retries")
    if was_delayed and (eta := header_time(headers, "eta")) and eta > datetime.now(UTC) + EARLY_MAX:
        headers["eta"] = None


def _call(message: Raw) -> dict[str, Any] | None:
    """Returns the members for the body of a Celery task, if strict JSON can represent it."""
    if message["content-type"] == JSON and isinstance(message["body"], str):
        with suppress(ValueError):
            match json.loads(message["body"]):
                case [list(args), dict(kwargs), dict(embed)] as body:
                    dump(body)
                    return {"args": args, "kwargs": kwargs, "embed": embed}
    return None


def _opaque(message: Raw) -> dict[str, Any]:
    body = message["body"]
    members = {"body": body} if isinstance(body, str) else {"bodyBase64": base64.b64encode(body).decode()}
    return members | {"contentType": message["content-type"], "contentEncoding": message["content-encoding"]}


def to_message(payload: Any, task_id: str, queue: str, *, is_redelivered: bool) -> Raw:
    """Returns the message of a task from the kombu queue `queue`. Raises `ValueError` if the payload is none."""
    if not isinstance(payload, dict) or not payload.keys() & {"task", "body", "bodyBase64"}:
        raise ValueError('the payload needs the form {"task": NAME, "args": […], "kwargs": {…}}')
    try:
        headers, properties = kombu_json.loads(json.dumps([payload.get("headers", {}), payload.get("properties", {})]))
        if "task" in payload:
            headers = {"id": task_id, **headers, "task": payload["task"]}
        route = properties.get("delivery_info", {"exchange": "", "routing_key": queue})
        properties["delivery_info"] = route | {"redelivered": is_redelivered}
        if "bodyBase64" in payload:
            body = base64.b64decode(payload["bodyBase64"])
        elif "body" in payload:
            body = payload["body"].encode()
        else:
            body = dump([payload.get("args", []), payload.get("kwargs", {}), payload.get("embed", {})])
    except (TypeError, AttributeError, KeyError) as error:
        raise ValueError(f"a member of the payload has the wrong type: {error}") from error
    if (
        not isinstance(headers, dict)
        or not isinstance(headers.get("task", ""), str)
        or not isinstance(headers.get("id", ""), str | int | UUID)
    ):
        raise ValueError("headers must be an object, and task and headers.id must be strings")
    content = {"content-type": payload.get("contentType", JSON), "content-encoding": payload.get("contentEncoding", "utf-8")}
    return {"body": body, "headers": headers, "properties": properties, **content}

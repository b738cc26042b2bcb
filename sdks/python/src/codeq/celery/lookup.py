"""Finds the tasks of Celery calls, and reads their messages."""

from collections.abc import Collection, Iterator, Sequence
from typing import Any

from kombu.compression import decompress
from kombu.serialization import loads, prepare_accept_content

from ..app import Codeq
from ..errors import Refused
from ..routes.base import path
from ..routes.filter import CURRENT
from ..task import Task
from .messages import CALL_LABEL, label_of, to_message

LIVE = ("DELAYED", "READY", "LEASED")
UNSUCCESSFUL = ("CANCELLED", "DEAD", "FAILED")


def listed(client: Codeq, *, is_current: bool = False, **query: object) -> Iterator[Task]:
    """Lists tasks without their payloads. A current list can take half a second, and any other can omit that time."""
    return iter(client._list(path("tasks"), "tasks", Task.parse, query, first_page=CURRENT if is_current else None))


def tasks_of(client: Codeq, ids: Collection[str], states: Sequence[str], *, is_current: bool) -> Iterator[Task]:
    """Yields the tasks of calls that are in one of `states`, for each call the newest first."""
    for number, call in enumerate(ids):
        # A later list is at least as new as the first one.
        labelled = listed(client, is_current=is_current and not number, state=states, label=f"{CALL_LABEL}:{label_of(call)}")
        # The call of another producer has the id of its task, which is a UUID of version 8.
        for task_id in [task.id for task in labelled] + ([call] if call[14:15] == "8" else []):
            if (task := read(client, task_id)) and task.state in states and str(headers_of(task).get("id")) == call:
                yield task


def read(client: Codeq, task_id: str) -> Task | None:
    """Returns a task as it is now, unless it does not exist."""
    try:
        return client.get(task_id)
    except Refused as refusal:
        if refusal.problem.status != 404:
            raise
        return None


def headers_of(task: Task) -> dict[str, Any]:
    """Returns the headers and the properties of a call, or nothing for another task."""
    try:
        message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
    except ValueError:
        return {}
    return {**message["properties"], **message["headers"]}


def body_of(app: Any, task: Task) -> dict[str, Any]:
    """Returns the arguments and the workflow of a call. Raises if the application does not accept its serializer."""
    message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
    kind = message["headers"].get("compression")
    body = decompress(message["body"], kind) if kind else message["body"]
    accept = prepare_accept_content(app.conf.accept_content)
    args, kwargs, embed = loads(body, message["content-type"], message["content-encoding"], accept=accept)
    return {"args": args, "kwargs": kwargs, **(embed or {})}

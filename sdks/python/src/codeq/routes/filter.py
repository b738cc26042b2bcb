"""Selects tasks in lists and in operations on many tasks."""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, TypedDict

from .base import camel_case, write


class Filter(TypedDict, total=False):
    """Conditions that a task must all meet."""

    queue: str | Sequence[str]
    state: str | Sequence[str]
    ids: Sequence[str]
    labels: Mapping[str, str]
    key: str
    """The idempotency key."""
    schedule: str
    batch_id: str
    """A batch, with the batches that its tasks have added."""
    worker_id: str | Sequence[str]
    instance: str
    """The process that holds the task, such as `web-1:4711`."""
    short_id: str
    """The short id that the dashboard and the command line show."""
    payload_contains: str
    """2 to 200 characters of the payload, in any case."""
    payload_fields: Mapping[str, str | float | bool | None]
    """Values in the payload by their paths: `{"order.id": 100015}`. A path through an array matches any item."""
    priority: int | str
    """A priority, or a range such as `5-9`."""
    attempts: int | str
    """A number of attempts, or a range."""
    error_contains: str
    fingerprint: str
    """A group of dead letters."""
    topic: str
    """The label that the policy of their queue gives dead letters."""
    created_after: datetime
    created_before: datetime
    finished_after: datetime
    finished_before: datetime
    run_after: datetime
    run_before: datetime


RENAMED = {
    "queue": "command",
    "key": "idempotencyKey",
    "schedule": "scheduleId",
    "labels": "label",
    "payload_fields": "payloadField",
}

CURRENT = {"consistency": "linearizable", "wait": "10s"}
"""The parameters with which a list of tasks includes all earlier changes. Otherwise it can omit the last half second.

The server can wait for that time before it answers, so only the first page of a list has them.
"""


def parameters(conditions: Mapping[str, Any]) -> dict[str, object]:
    """Returns a filter under the names of the server."""
    found: dict[str, object] = {}
    for name, value in conditions.items():
        if name not in Filter.__annotations__:
            raise TypeError(f"unknown condition {name!r}; the conditions are {', '.join(Filter.__annotations__)}")
        if value is None or (hasattr(value, "__len__") and not value):
            # Without its parameter, the request would select all tasks.
            raise ValueError(f"the condition {name!r} is empty; if it comes from a variable, check that the variable is set")
        written = _pairs(name, value) if name in ("labels", "payload_fields") else write(value)
        found[RENAMED.get(name) or camel_case(name)] = str(written) if isinstance(written, int) else written
    return found


def _pairs(condition: str, values: Mapping[str, object]) -> list[str]:
    """Returns `NAME:VALUE` for each value. In payloads, truth values and `None` are written as JSON."""
    is_json = condition == "payload_fields"
    return [
        f"{name}:{json.dumps(value) if is_json and isinstance(value, bool | None) else value}" for name, value in values.items()
    ]

"""A call of a task function, and its form at the server.

    {"task": "shop.tasks.send", "args": [7], "kwargs": {}, "priority": 10, "runAfter": "2030-01-31T08:00:00+00:00"}

Only `task` is required. Stored tasks outlive a deployment, so this form must stay readable.
"""

import bisect
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from django.utils.json import normalize_json

from ..convert import Mismatch, dump, load
from ..options import TaskOptions
from ..task import Task
from .discovery import AnyTask, find

LEVEL_STARTS = (-49, -9, -1, 0, 1, 2, 10, 50, 100)
"""The lowest priority of Django for each of the server's priorities 1 to 9. Small priorities are the most common ones."""


def level(priority: int) -> int:
    """Returns the server's priority, 0 to 9, for one of Django, -100 to 100."""
    return bisect.bisect_right(LEVEL_STARTS, priority)


@dataclass(frozen=True)
class _Payload:
    task: str
    args: list[Any] = field(default_factory=list)
    kwargs: dict[str, Any] = field(default_factory=dict)
    priority: int | None = None
    runAfter: datetime | None = None


@dataclass(frozen=True)
class Call:
    """A task of Django with its arguments."""

    task: AnyTask
    args: list[Any]
    kwargs: dict[str, Any]

    @staticmethod
    def of(task: AnyTask, args: Iterable[Any], kwargs: Mapping[str, Any]) -> Call:
        """Copies the arguments.

        Raises `TypeError` or `ValueError` if JSON cannot represent them, and `InvalidTask` if workers would not find the task.
        """
        find(task.module_path)
        copied: Any = normalize_json([list(args), kwargs])
        call = Call(task, *copied)
        dump(call.payload())
        return call

    @staticmethod
    def parse(stored: Task, alias: str) -> Call:
        """Reads a call for the backend `alias`. Raises `Mismatch` for another payload, and `InvalidTask` for an unknown task."""
        if stored.redacted:
            raise Mismatch("the token may not read payloads")
        payload: _Payload = load(_Payload, stored.payload, "payload")
        task = find(payload.task).using(
            priority=payload.priority, queue_name=stored.queue, run_after=payload.runAfter, backend=alias
        )
        return Call(task, payload.args, payload.kwargs)

    def payload(self) -> dict[str, Any]:
        """Returns the payload."""
        task = self.task
        members = {"task": task.module_path, "args": self.args, "kwargs": self.kwargs, "priority": int(task.priority)}
        return {**members, "runAfter": task.run_after} if task.run_after else members

    def options(self) -> TaskOptions:
        """Returns the options that follow from the task."""
        options: TaskOptions = {"priority": level(self.task.priority)}
        if self.task.run_after:
            options["run_at"] = self.task.run_after
        return options

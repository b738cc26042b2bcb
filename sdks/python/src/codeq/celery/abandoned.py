"""Finds the tasks that callers and chords wait for, among the steps that a failure keeps from running.

Celery ends only the plain tasks of a failed chain. Without this module, a caller would wait for ever for a group after a failed
task, and a chord for a failed chord in its header.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from celery.app.task import Context

Step = Mapping[str, Any]
"""A signature, or its serialized form."""


def last_tasks(steps: Iterable[Step], outer: Mapping[str, Any] | None = None) -> Iterator[Any]:
    """Yields a request for each task that ends one of `steps`. `outer` has the options of a chord that the steps inherit."""
    for step in steps:
        options, members = step.get("options") or {}, step.get("kwargs") or {}
        own = options if options.get("chord") else outer or {}
        match step.get("subtask_type"):
            case "group":
                yield from last_tasks(members["tasks"], own)
            case "chain":
                yield from last_tasks(list(members["tasks"])[-1:], own)
            case "chord":
                yield from last_tasks(filter(None, [members.get("body")]), own)
            case _:
                place = {"group": own.get("group_id"), "group_index": options.get("group_index", own.get("group_index"))}
                yield Context(id=options.get("task_id"), task=step.get("task"), chord=own.get("chord"), **place)
        # The body of a chord in a chain carries the rest of that chain.
        yield from last_tasks(options.get("chain") or ())

"""Finds what Celery knows of the publication in progress, such as the argument `retry`.

kombu does not pass it to a transport, and has no hook that sees it, so this module reads it from the stack. Leaving all repeats
to kombu is no alternative: its default policy ends after 0.6 s, and each of its repeats has a new idempotency key.
"""

from __future__ import annotations

import inspect
from typing import Any

LEASE = "codeq_lease"
"""The property of a Celery request with the id and the lease token of its task. Celery would copy a header to a retry."""


def wants_retries() -> bool | None:
    """Returns `retry`, or `None` outside of a publication and while kombu reconnects between its own repeats."""
    if not caller("kombu.messaging", "_publish"):
        return None
    # For the next task of a chain, Celery has a loop of its own, and passes `retry=False` to kombu.
    return bool(caller("kombu.messaging", "publish").get("retry") or caller("celery.app.amqp", "send_task_message").get("retry"))


def continues_workflow() -> bool:
    """Whether a worker acts for a task that has ended, retries or replaces itself."""
    trace = caller("celery.app.trace", "trace_task")
    if not trace or trace["eager"]:
        return False
    return bool(trace["state"] or caller("celery.app.task", "retry") or caller("celery.app.task", "replace"))


def predecessor() -> str | None:
    """Returns the value of the header `Codeq-Successor-Of`, if the publication continues the workflow of a leased task."""
    if not continues_workflow():
        return None
    request = caller("celery.app.trace", "trace_task")["request"] or {}
    return (request.get("properties") or {}).get(LEASE)


def reply_lifetime() -> float | None:
    """Returns `result_expires` in seconds, if the backend `rpc://` publishes a result."""
    return getattr(caller("celery.backends.rpc", "store_result").get("self"), "expires", None)


def nested_group() -> Any:
    """Returns the group that Celery publishes, such as the end of a chain, or `None` if it is itself the header of a chord."""
    group = caller("celery.canvas", "_apply_tasks").get("self")
    return None if group is caller("celery.canvas", "run").get("header") else group


def caller(module: str, function: str) -> dict[str, Any]:
    """Returns the variables of the innermost call of a function, or none if the stack does not contain it."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if frame.f_code.co_name == function and frame.f_globals["__name__"] == module:
            return frame.f_locals
    return {}

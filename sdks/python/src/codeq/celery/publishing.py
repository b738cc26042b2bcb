"""Finds what Celery knows of the publication in progress, such as the argument `retry`.

kombu does not pass it to a transport, and has no hook that sees it, so this module reads it from the stack. Leaving all repeats
to kombu is no alternative: its default policy ends after 0.6 s, and each of its repeats has a new idempotency key.
"""

import inspect
from collections.abc import Iterator
from types import FrameType
from typing import Any

LEASE = "codeq_lease"
"""The property of a Celery request with the id and the lease token of its task. Celery would copy a header to a retry."""
QUEUE = "codeq_queue"
"""The property with the queue of that task."""
ATTEMPT = "codeq_attempt"
"""The property with the number of the attempt, and its time limit in seconds or `None`."""

STEPS = {
    ("celery.app.task", "retry"),
    ("celery.app.task", "replace"),
    ("celery.app.task", "add_to_chord"),
    ("celery.backends.base", "_call_task_errbacks"),
    ("codeq.celery.backend", "on_chord_part_return"),
    ("codeq.celery.retries", "_send"),
}
"""The functions that continue a workflow, by module and name. The end of a task's function does so too."""


def wants_retries() -> bool | None:
    """Returns `retry`, or `None` outside of a publication and while kombu reconnects between its own repeats."""
    if not caller("kombu.messaging", "_publish"):
        return None
    # For the next task of a chain, Celery has a loop of its own, and passes `retry=False` to kombu.
    return bool(caller("kombu.messaging", "publish").get("retry") or caller("celery.app.amqp", "send_task_message").get("retry"))


def continues_workflow() -> bool:
    """Whether this process acts for a task that has ended, retries, replaces itself or adds to its chord."""
    is_step = False
    for frame in _stack():
        place = frame.f_globals.get("__name__"), frame.f_code.co_name
        if place == ("celery.app.trace", "trace_task"):
            return not frame.f_locals["eager"] and (is_step or bool(frame.f_locals["state"]))
        is_step = is_step or place in STEPS
    return is_step


def running_request() -> Any:
    """Returns the context of the task for which Celery acts, or `None`."""
    # The main process retries a task whose process it has lost.
    return caller("celery.app.trace", "trace_task").get("task_request") or caller(
        "celery.worker.request", "_retry_worker_lost"
    ).get("request")


def lease_of(request: Any) -> str | None:
    """Returns the value of the header `Codeq-Successor-Of` for the context of a leased task."""
    return ((request and request.properties) or {}).get(LEASE)


def carries_workflow() -> bool:
    """Whether the message in publication contains a workflow, or the results of earlier steps."""
    match caller("celery.app.amqp", "send_task_message").get("body"):
        case (_, _, dict(embed)) if any(embed.values()):
            return True
    return continues_workflow()


def reply_lifetime() -> float | None:
    """Returns `result_expires` in seconds, if the backend `rpc://` publishes a result."""
    return getattr(caller("celery.backends.rpc", "store_result").get("self"), "expires", None)


def nested_group() -> Any:
    """Returns the group that Celery publishes, such as the end of a chain, or `None` if it is itself the header of a chord."""
    group = caller("celery.canvas", "_apply_tasks").get("self")
    return None if group is caller("celery.canvas", "run").get("header") else group


def caller(module: str, function: str) -> dict[str, Any]:
    """Returns the variables of the innermost call of a function, or none if the stack does not contain it."""
    for frame in _stack():
        if frame.f_code.co_name == function and frame.f_globals["__name__"] == module:
            return frame.f_locals
    return {}


def _stack() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        yield frame

"""Keeps a function from continuing its workflow after the server has ended its attempt, and has told the callers so.

No pool stops a function for a forced cancellation, and only some do for a time limit. A lease that has merely expired is no such
end: as with other brokers, the function's work then still counts.
"""

import logging
import math
import time
from typing import Any

from ..app import Codeq
from ..errors import Error
from .lookup import read
from .publishing import ATTEMPT, caller, lease_of

log = logging.getLogger("codeq")

CHECK_AFTER = 0.1
"""Duration in seconds from which a function costs a request. The outcome of a shorter one arrives before its end is recorded."""
IS_VOID = "_codeq_is_void"
"""The attribute of a task's context with the answer of `is_void`."""


def is_void(client: Codeq) -> bool:
    """Whether the function for which this process acts was cancelled by force, or has exceeded the time limit of its attempt."""
    trace = caller("celery.app.trace", "trace_task")
    if not (lease := lease_of(request := trace.get("task_request"))):
        return False
    known: bool | None = getattr(request, IS_VOID, None)
    if known is None:
        seconds = time.monotonic() - trace["time_start"]
        known = seconds >= CHECK_AFTER and _has_ended(client, lease.split()[0], request, seconds)
        # The answer holds for all steps that follow the function.
        if known or trace["state"]:
            setattr(request, IS_VOID, known)
    return known


def _has_ended(client: Codeq, task_id: str, request: Any, seconds: float) -> bool:
    try:
        task = read(client, task_id)
    except Error as error:
        log.debug("cannot find out whether task %s was cancelled: %s", task_id, error)
        return False
    attempt, limit = request.properties[ATTEMPT]
    if not task or (task.state, task.attempts) == ("LEASED", attempt):
        return False
    if has_ended := task.state == "CANCELLED" or seconds > (limit or math.inf):
        log.warning("the outcome of task %s is discarded: it was cancelled, or has exceeded its time limit", task_id)
    return has_ended

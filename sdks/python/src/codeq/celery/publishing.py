"""Finds the argument `retry` of the publication in progress.

kombu does not pass it to a transport, and has no hook that sees it, so this module reads it from the stack. Leaving all repeats
to kombu is no alternative: its default policy ends after 0.6 s, and each of its repeats has a new idempotency key.
"""

from __future__ import annotations

import inspect


def wants_retries() -> bool | None:
    """Returns `retry`, or `None` outside of a publication and while kombu reconnects between its own repeats."""
    frame, retry = inspect.currentframe(), None
    while frame := frame and frame.f_back:
        name = frame.f_code.co_name
        if name == "_publish" and retry is None and frame.f_globals["__name__"] == "kombu.messaging":
            retry = bool(frame.f_locals.get("retry", True))
            if retry:
                break
        # For the next task of a chain, Celery has a loop of its own, and passes `retry=False` to kombu.
        elif name == "send_task_message" and retry is not None:
            return bool(frame.f_locals.get("retry", True))
    return retry

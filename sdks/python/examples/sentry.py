"""Sends the exceptions of task functions to Sentry, with the task that raised them.

    SENTRY_DSN=... python -m codeq worker sentry:app

Without the middleware, Sentry's integration for `logging` still gets each failure, because the worker logs it as an error.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import sentry_sdk

from codeq import Codeq, Job, Middleware, Release, Retry


class Sentry(Middleware):
    """Gives each attempt a scope of its own."""

    @contextmanager
    def around_handler(self, job: Job) -> Iterator[None]:
        """Captures the exception of a function, unless it is a planned retry or release."""
        with sentry_sdk.isolation_scope() as scope:
            scope.set_tag("queue", job.task.queue)
            scope.set_context("task", {"id": job.id, "attempt": job.attempt})
            try:
                yield
            except Release, Retry:
                raise
            except Exception:
                sentry_sdk.capture_exception()
                raise


sentry_sdk.init()
app = Codeq()
app.use(Sentry())


@app.task("shares", max_attempts=1)
def share(cents: int, people: int) -> int:
    """Fails for zero people."""
    return cents // people

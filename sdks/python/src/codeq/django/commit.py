"""Creates a task when the current transaction commits."""

import contextvars
import logging
from dataclasses import dataclass
from typing import Any

from django.db import transaction

from .backend import CodeqBackend
from .discovery import AnyTask
from .payloads import Call

log = logging.getLogger("codeq")


@dataclass(frozen=True)
class OnCommit:
    """A task whose `enqueue` waits for the commit."""

    task: AnyTask
    using: str | None

    def enqueue(self, /, *args: Any, **kwargs: Any) -> None:
        """Enqueues the task after the commit, or at once outside of a transaction. A rollback discards it.

        The arguments are checked and copied now, so that an invalid one raises while the transaction can still roll back.
        The task also gets the context and the token of this call, because the application may change its tenant before the commit.
        An error after the commit is logged: an exception would make Django drop the later callbacks of the transaction.
        """
        call = Call.of(self.task, args, kwargs)
        if transaction.get_autocommit(self.using):
            call.task.enqueue(*call.args, **call.kwargs)
        else:
            context = contextvars.copy_context()
            if isinstance(backend := call.task.get_backend(), CodeqBackend):
                context.run(backend.client._transport.hold_token)
            transaction.on_commit(lambda: context.run(_enqueue_or_log, call), using=self.using)


def on_commit(task: AnyTask, *, using: str | None = None) -> OnCommit:
    """Ties a task of any backend to the transaction of the database `using`: `on_commit(send).enqueue(order.id)`."""
    return OnCommit(task, using)


def _enqueue_or_log(call: Call) -> None:
    # `robust=True` would use a logger of Django, which by default prints nothing unless `DEBUG` is set.
    try:
        call.task.enqueue(*call.args, **call.kwargs)
    except Exception as error:
        log.exception("cannot enqueue the task %s after the commit: %s", call.task.module_path, error)

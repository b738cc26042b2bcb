"""Creates a task when the current transaction commits."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from django.db import transaction

from .discovery import AnyTask
from .payloads import Call


@dataclass(frozen=True)
class OnCommit:
    """A task whose `enqueue` waits for the commit."""

    task: AnyTask
    using: str | None

    def enqueue(self, /, *args: Any, **kwargs: Any) -> None:
        """Enqueues the task after the commit, or at once outside of a transaction. A rollback discards it.

        The arguments are checked and copied now, so that an invalid one raises while the transaction can still roll back.
        """
        call = Call.of(self.task, args, kwargs)
        transaction.on_commit(lambda: call.task.enqueue(*call.args, **call.kwargs), using=self.using)


def on_commit(task: AnyTask, *, using: str | None = None) -> OnCommit:
    """Ties a task of any backend to the transaction of the database `using`: `on_commit(send).enqueue(order.id)`."""
    return OnCommit(task, using)

"""The tasks and batches that a running task adds to its own batch. Handlers use the methods of `Job`.

The server performs a request once for each task and key. The default key is a digest of the tasks as the handler gave them,
in any order. Unlike the body of the request, it does not depend on what middleware adds.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ..calls import Flow
from ..convert import dump_stable
from ..options import NewTask
from ..parts import Part
from ..task import Task
from .base import Routes, path
from .batches import Batch, BatchOptions, describe, send_tasks

if TYPE_CHECKING:
    from ..app import Codeq


class Children(Routes):
    """One call that adds children."""

    def __init__(self, app: Codeq, parent: Task, key: str | None) -> None:
        """`parent` is the claimed task."""
        super().__init__(app)
        self._route = path("tasks", parent.id, "children")
        self._lease_token = parent.lease_token
        self._key = key
        self._digest = hashlib.sha256()
        """Covers all parts so far, so equal parts of one list have different keys."""

    def add(self, part: Part) -> Flow[None]:
        """Adds the next part of a list."""
        if part.tasks:
            members = {"leaseToken": self._lease_token, "key": self._key_of(part)}
            yield from send_tasks(self, self._route, part.tasks, lambda tasks: {**members, "tasks": tasks})

    def add_batch(self, given: Iterable[NewTask], options: BatchOptions) -> Flow[Batch]:
        """Adds a child batch."""
        batch, listed = describe(**options), list(given)
        self._digest.update(dump_stable(batch))
        whole = Part(tasks=listed, texts=[dump_stable(task.members(in_batch=True)) for task in listed])
        members = {"leaseToken": self._lease_token, "key": self._key_of(whole)}
        return send_tasks(self, self._route, listed, lambda tasks: {**members, "batch": {**batch, "tasks": tasks}})

    def _key_of(self, part: Part) -> str:
        if self._key is not None:
            return part.key(self._key)
        self._digest.update(b"[%b]" % b",".join(sorted(part.texts)))
        return self._digest.hexdigest()

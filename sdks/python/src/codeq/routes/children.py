"""The tasks and batches that a running task adds to its own batch. Handlers use the methods of `Job`.

The server recognises each child by its key or content. A request also has a key, by default a digest of the tasks as the
handler gave them. Stored batches have recorded that key, so it must not change.
"""

import dataclasses
import hashlib
import logging
import math
from collections.abc import Iterable
from typing import TYPE_CHECKING

from .. import capacity
from ..calls import Answer, Flow, Request
from ..convert import dump_stable
from ..creation import surrounded
from ..hooks import Creation
from ..occurrences import Occurrences, content_of
from ..options import NewTask, WhenFull
from ..parts import Part
from ..task import Task
from .base import Routes, path, read
from .batches import Batch, BatchOptions, describe

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

Members = dict[str, object]


class Children(Routes):
    """One call that adds children."""

    def __init__(
        self, app: Codeq, parent: Task, key: str | None, when_full: WhenFull | None = None, deadline: float = math.inf
    ) -> None:
        """`parent` is the claimed task. Waiting for capacity ends by `deadline`."""
        super().__init__(app)
        self._parent, self._key, self._when_full, self._deadline = parent, key, when_full, deadline
        self._occurrences = Occurrences()
        self._digest = hashlib.sha256()
        """Covers all parts so far, so equal parts of one list have different keys."""

    def add(self, part: Part, occurrences: Occurrences | None = None) -> Flow[None]:
        """Adds the next part of a list. `occurrences` are those of the attempt, by default of this call."""
        if part.tasks:
            yield from self._add(part, self._occurrences if occurrences is None else occurrences)

    def add_batch(self, given: Iterable[NewTask], options: BatchOptions, batch_key: str | None = None) -> Flow[Batch]:
        """Adds a child batch."""
        batch, listed = describe(**options), list(given)
        self._digest.update(dump_stable(batch if batch_key is None else [batch, batch_key]))
        whole = Part(tasks=listed, texts=[dump_stable(task.members(in_batch=True)) for task in listed])
        return self._add(whole, Occurrences(), batch, batch_key)

    def _key_of(self, part: Part) -> str:
        if self._key is not None:
            return part.key(self._key)
        self._digest.update(b"[%b]" % b",".join(sorted(part.texts)))
        return self._digest.hexdigest()

    def _add(self, part: Part, occurrences: Occurrences, batch: Members | None = None, batch_key: str | None = None) -> Flow[Batch]:
        key, route = self._key_of(part), path("tasks", self._parent.id, "children") + "?redirect=false"
        members = {"leaseToken": self._parent.lease_token, "key": key, "batchKey": batch_key, "whenFull": self._when_full}
        body = {name: value for name, value in members.items() if value is not None}

        def send(creation: Creation) -> Flow[Batch]:
            tasks = [task.members(in_batch=True) for task in creation.tasks]
            marked = tasks if self._key is not None else self._marked(tasks, part, occurrences, key)
            content = {"tasks": marked} if batch is None else {"batch": {**batch, "tasks": marked}}
            request = Request("POST", route, dump_stable({**body, **content}), headers=creation.headers)
            answer = yield from capacity.call(self._app._calls, self._parent, request, self._deadline)
            return self._read(answer, has_keys=bool(self._key or batch_key) or any("key" in task for task in tasks))

        return surrounded(self._app.middleware, list(part.tasks), send)

    def _marked(self, tasks: list[Members], part: Part, occurrences: Occurrences, key: str) -> list[Members]:
        """Returns the tasks with what identifies them. One mark makes the server compare all tasks of a request."""
        texts = [dump_stable(task) for task in tasks] if self._app.middleware else part.texts
        given = part.texts if len(texts) == len(part.texts) else texts
        contents, marked = [content_of(text) for text in given], list(tasks)
        for place, number in enumerate(occurrences.of(key, contents)):
            if "key" in tasks[place]:
                continue
            if texts[place] != given[place]:
                # What middleware adds can differ between attempts.
                marked[place] = {**tasks[place], "key": f"{contents[place]}#{number}"}
            elif number or place == 0:
                marked[place] = {**tasks[place], "occurrence": number}
        return marked

    def _read(self, answer: Answer, *, has_keys: bool) -> Batch:
        """Returns the batch without the warnings about the SDK's own keys, and logs those about lost or doubled tasks."""
        batch = read(Batch, answer.json())
        kept = [each for each in batch.warnings if has_keys or each.field != "key"]
        for warning in kept:
            if warning.field in ("key", "tasks"):
                log.warning("the children of task %s: %s", self._parent.id, warning.detail)
        return dataclasses.replace(batch, warnings=tuple(kept))

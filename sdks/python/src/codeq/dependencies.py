"""Fetches the results that the server has omitted from the dependencies of a claimed task.

The task of a dependency has its result until the retention of its queue ends. The batch keeps a copy for longer, but lists it only
after all earlier results. So the batch comes second. A worker's token may read both, whatever the queue of the dependency.
"""

import dataclasses
import json
import logging
from typing import Any

from .calls import Flow, Request
from .errors import Refused
from .job import Job
from .routes.base import path, with_query
from .routes.batches import PAGE_MAX
from .task import Task

log = logging.getLogger("codeq")

FETCHED_MAX = 64 << 20
"""Size of the results that a worker fetches for one task, in bytes of JSON. The server's limits would allow 300 MiB."""


def has_omitted(task: Task) -> bool:
    """Whether the server has omitted the result of a dependency."""
    return any(each.result_omitted for each in task.depends_on.values())


class OmittedResults:
    """The omitted results of one attempt."""

    def __init__(self, job: Job) -> None:
        """Sends no request before `fetch`."""
        self._job = job
        self._wanted = {each.task_id: each for each in job.task.depends_on.values() if each.result_omitted and each.task_id}
        self._bytes_left = FETCHED_MAX

    def fetch(self) -> Flow[None]:
        """Puts the results into `depends_on` of the task. Raises `Error` if a request fails or the job is interrupted.

        A result stays omitted if the server no longer has it, if the token may not read it, and beyond `FETCHED_MAX`.
        """
        yield from self._read_tasks()
        yield from self._read_batch()
        task = self._job.task
        if names := [name for name, each in task.depends_on.items() if each.result_omitted]:
            why = f"they exceed {FETCHED_MAX} bytes" if self._bytes_left < 0 else "they are deleted, or the token may not read them"
            log.warning("task %s runs without the results of %s: %s", task.id, names, why)

    def _read_tasks(self) -> Flow[None]:
        for task_id in list(self._wanted):
            if self._bytes_left < 0:
                return
            record = (yield from self._get(path("tasks", task_id, "result"))).get("result", {})
            if record.get("status") == "COMPLETED":
                self._include(task_id, record.get("result"))

    def _read_batch(self) -> Flow[None]:
        route, cursor = path("batches", self._job.task.batch_id or "", "results"), None
        while self._wanted and self._bytes_left >= 0:
            page = yield from self._get(with_query(route, {"limit": PAGE_MAX, "include": "final", "cursor": cursor}))
            for ended in page.get("results", ()):
                if ended.get("taskId") in self._wanted:
                    self._include(ended["taskId"], ended.get("result"))
            if not (cursor := page.get("nextCursor")):
                return

    def _include(self, task_id: str, result: object) -> None:
        dependency = self._wanted.pop(task_id)
        if result is None:
            return
        self._bytes_left -= len(json.dumps(result, ensure_ascii=False, separators=(",", ":")).encode(errors="replace"))
        if self._bytes_left >= 0:
            self._job.task.depends_on[dependency.name] = dataclasses.replace(dependency, result=result, result_omitted=False)

    def _get(self, route: str) -> Flow[dict[str, Any]]:
        """Returns the members of the answer, or none if the server lacks the resource or the token may not read it."""
        request = Request("GET", route, is_withdrawn=lambda: self._job.interruption is not None)
        try:
            members: dict[str, Any] = (yield from self._job.app._calls.call(request)).json()
        except Refused as refusal:
            if refusal.problem.status not in (403, 404):
                raise
            return {}
        return members

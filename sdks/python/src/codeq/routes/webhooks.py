"""Results that their webhooks have not accepted."""

import functools
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from ..calls import Flow
from .base import Listing, Routes, both, named, path, read, write


@dataclass(frozen=True, kw_only=True)
class Delivery:
    """The result of a task on its way to a webhook."""

    task_id: str
    queue: str = named("command")
    webhook: str
    state: str
    """`PENDING`, or `FAILED` if the server has given up."""
    tries: int
    ended_at: datetime
    error: str | None = None


class Webhooks(Routes):
    """`app.webhooks`."""

    def list(self, queue: str | None = None, *, state: Literal["PENDING", "FAILED"] | None = None) -> Listing[Delivery]:
        """Lists the results that wait for their webhook, or whose delivery has failed."""
        return self._list(path("webhooks"), "webhooks", functools.partial(read, Delivery), {"command": queue, "state": state})

    def _redeliver(self, task: str) -> Flow[Delivery]:
        """Sends the result of an ended task to its webhook again."""
        return read(Delivery, (yield from self._send("POST", path("tasks", task, "redeliver"), is_idempotent=False)))

    redeliver, aredeliver = both(_redeliver)

    def _redeliver_many(
        self,
        queue: str | None = None,
        *,
        state: Literal["PENDING", "FAILED"] = "FAILED",
        url_prefix: str | None = None,
        finished_after: datetime | None = None,
        finished_before: datetime | None = None,
    ) -> Flow[int]:
        """Sends the results that meet all conditions again, and returns their number."""
        times = {"finishedAfter": write(finished_after), "finishedBefore": write(finished_before)}
        body = {"command": queue, "state": state, "urlPrefix": url_prefix, **times}
        answer = yield from self._send("POST", path("webhooks", "redeliver"), body, is_idempotent=False)
        return int(answer["redelivered"])

    redeliver_many, aredeliver_many = both(_redeliver_many)

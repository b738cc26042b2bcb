"""Operations on many tasks, which the server performs in the background."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from ..calls import Flow
from .base import Listing, Routes, both, named, path, read


@dataclass(frozen=True, kw_only=True)
class Operation:
    """An operation on many tasks."""

    id: str = named("operationId")
    kind: str
    state: str
    """`RUNNING`, `STOPPED`, `SUCCEEDED` or `FAILED`."""
    dry_run: bool
    processed: int
    changed: int
    skipped: int
    started_at: datetime
    finished_at: datetime | None = None
    estimated_total: int | None = None
    error: str | None = None
    sample_ids: tuple[str, ...] = ()
    """Some of the tasks that a dry run has found."""


def start(routes: Routes, route: str, members: Mapping[str, object], rate: int | None, dry_run: bool) -> Flow[Operation]:
    """Starts an operation that changes `rate` tasks per second, or only counts them."""
    body = {**members, "ratePerSecond": rate, "dryRun": dry_run}
    return read(Operation, (yield from routes._send("POST", route, body, is_idempotent=False)))


class Operations(Routes):
    """`app.operations`."""

    def list(self, *, kind: str | None = None, state: str | None = None) -> Listing[Operation]:
        """Lists operations, the newest first."""
        return self._list(path("operations"), "operations", functools.partial(read, Operation), {"kind": kind, "state": state})

    def _get(self, operation: str) -> Flow[Operation]:
        """Reads an operation."""
        return read(Operation, (yield from self._send("GET", path("operations", operation))))

    def _stop(self, operation: str) -> Flow[Operation]:
        """Stops an operation."""
        return read(Operation, (yield from self._send("POST", path("operations", operation, "stop"))))

    def _resume(self, operation: str) -> Flow[Operation]:
        """Resumes a stopped operation."""
        return read(Operation, (yield from self._send("POST", path("operations", operation, "resume"))))

    get, aget = both(_get)
    stop, astop = both(_stop)
    resume, aresume = both(_resume)

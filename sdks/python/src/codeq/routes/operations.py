"""Operations on many tasks, which the server performs in the background."""

import functools
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from ..calls import Flow
from ..options import SavedState, seconds
from .base import Listing, Routes, both, named, path, read


@dataclass(frozen=True, kw_only=True)
class OperationHold:
    """A limit at which a redrive waits for room."""

    queue: str = named("command")
    limit: str
    """`maxPending`, `maxTasks` or `maxBytes`."""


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
    skipped_by: Mapping[str, int] = field(default_factory=dict, hash=False)
    """The skipped tasks by reason, such as `uniqueKey`."""
    in_batches: int = 0
    """The number of changed tasks that belong to a batch."""
    held_by: tuple[OperationHold, ...] = ()


def redrive_members(
    delay: float | timedelta,
    keep_attempts: bool,
    saved_state: SavedState | None,
    priority: int | None = None,
    force: bool | None = None,
) -> dict[str, object]:
    """Returns the members that all redrives have."""
    attempts = "keep" if keep_attempts else "reset"
    return {"priority": priority, "delaySeconds": seconds(delay), "attempts": attempts, "savedState": saved_state, "force": force}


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

"""Tasks that have used up their attempts."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Unpack

from ..calls import Flow
from ..options import SavedState, WhenFull
from ..task import Task
from .base import Listing, Routes, both, named, path, read, with_query
from .filter import CURRENT, Filter, parameters
from .operations import Operation, redrive_members, start


@dataclass(frozen=True, kw_only=True)
class ErrorVariant:
    """The tasks of a group that have the same message."""

    message: str
    count: int
    fingerprint: str


@dataclass(frozen=True, kw_only=True)
class DeadGroup:
    """Dead letters of one queue with the same error."""

    queue: str = named("command")
    error: str
    count: int
    fingerprint: str
    """The condition `fingerprint` with this value selects the group."""
    first_at: datetime
    last_at: datetime
    sample_ids: tuple[str, ...]
    error_type: str | None = None
    title: str | None = None
    """The type and the message, with `<*>` where the messages differ."""
    location: str | None = None
    """The application's innermost frame."""
    variants: tuple[ErrorVariant, ...] = ()
    """Up to 10 messages, if they differ."""
    other_count: int = 0
    """The number of tasks with further messages."""


@dataclass(frozen=True, kw_only=True)
class DeadGroups:
    """Dead letters, grouped by queue and error."""

    groups: Sequence[DeadGroup]
    """The largest first."""
    partial: bool = False
    """Whether the groups count only a part of the dead letters."""


class DeadLetters(Routes):
    """`app.dead_letters`. `app.redrive` redrives a single task."""

    def list(
        self, *, with_data: bool = False, on_progress: Callable[[int], object] | None = None, **conditions: Unpack[Filter]
    ) -> Listing[Task]:
        """Lists dead letters, the latest first. They have their payloads only `with_data`. `on_progress` is that of `find`."""
        query = parameters(conditions) | {"include": "payload" if with_data else None}
        return self._list(path("dlq"), "tasks", Task.parse, query, first_page=CURRENT, on_progress=on_progress)

    def _groups(self, *, limit: int | None = None, **conditions: Unpack[Filter]) -> Flow[DeadGroups]:
        """Returns the `limit` largest groups of dead letters, or with `state="FAILED"` of failed tasks."""
        route = with_query(path("dlq", "groups"), parameters(conditions) | CURRENT | {"limit": limit})
        return read(DeadGroups, (yield from self._send("GET", route)))

    def _redrive(
        self,
        *,
        delay: float | timedelta = 0,
        keep_attempts: bool = False,
        saved_state: SavedState | None = None,
        force: bool | None = None,
        when_full: WhenFull | None = None,
        rate: int | None = None,
        dry_run: bool = False,
        **conditions: Unpack[Filter],
    ) -> Flow[Operation]:
        """Starts to put dead letters back into their queues, `rate` tasks per second. `force` is that of `Codeq.redrive`."""
        members = redrive_members(delay, keep_attempts, saved_state, force=force)
        members |= {"whenFull": when_full, "filter": parameters(conditions)}
        return start(self, path("dlq", "redrive"), members, rate, dry_run)

    def _purge(
        self, *, all: bool = False, rate: int | None = None, dry_run: bool = False, **conditions: Unpack[Filter]
    ) -> Flow[Operation]:
        """Starts to delete dead letters, `rate` tasks per second. Without a condition, the server requires `all`."""
        members = {"filter": parameters(conditions), "confirm": "purge", "all": all or None}
        return start(self, path("dlq", "purge"), members, rate, dry_run)

    groups, agroups = both(_groups)
    redrive, aredrive = both(_redrive)
    purge, apurge = both(_purge)

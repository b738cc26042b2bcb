"""Queues: their numbers, pauses and policies. `docs/use/queue-policies.md` explains the fields of a policy."""

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ..calls import Flow
from ..options import seconds
from ..task import ServerWarning
from .base import Listing, Routes, both, named, path, read, write
from .operations import Operation, start


@dataclass(frozen=True, kw_only=True)
class Queue:
    """The numbers of tasks in a queue. The totals count from its first task on."""

    name: str = named("command")
    ready: int
    delayed: int
    retrying: int
    leased: int = named("inProgress")
    dead: int = named("dlq")
    consumers: int
    paused: bool
    enqueued_total: int
    completed_total: int
    failed_total: int
    dead_total: int
    cancelled_total: int
    expired_total: int
    """The number of leases that have expired."""
    oldest_ready_age_ms: int | None = None
    pause_reason: str | None = None
    paused_until: datetime | None = None
    spread: bool = False


@dataclass(frozen=True, kw_only=True)
class Limits:
    """The limits of a queue. Those `per_key` apply to each fairness key."""

    max_in_flight: int | None = None
    max_in_flight_per_key: int | None = None
    claims_per_minute: int | None = None
    claims_per_minute_per_key: int | None = None
    claim_burst: int | None = None
    claim_burst_per_key: int | None = None
    max_pending: int | None = None
    max_pending_per_key: int | None = None
    max_payload_bytes: int | None = None
    claim_interval_seconds: int | None = None
    """Instead of `claims_per_minute`, for slow rates: one start in this time on average."""
    claim_interval_seconds_per_key: int | None = None


@dataclass(frozen=True, kw_only=True)
class LeaseLengths:
    """The lengths of the leases in a queue."""

    default_seconds: float | None = None
    min_seconds: float | None = None
    max_seconds: float | None = None


@dataclass(frozen=True, kw_only=True)
class QueueBackoff:
    """The delays between the attempts of the tasks in a queue."""

    policy: str | None = None
    base_seconds: float | None = None
    max_seconds: float | None = None


@dataclass(frozen=True, kw_only=True)
class Retention:
    """How long a queue keeps ended tasks, by state."""

    completed_seconds: int | None = None
    failed_seconds: int | None = None
    dead_lettered_seconds: int | None = None


@dataclass(frozen=True, kw_only=True)
class Policy:
    """The policy of a queue. A field that is `None` leaves the decision to the settings of the server."""

    max_attempts: int | None = None
    backoff: QueueBackoff | None = None
    limits: Limits | None = None
    max_consumers: int | None = None
    lease: LeaseLengths | None = None
    max_run_seconds: float | None = None
    priority_tiers: Sequence[int] | None = None
    fairness_weights: Mapping[str, int] | None = None
    dead_letter_topic_ref: str | None = None
    idempotency_window_seconds: float | None = None
    retention_seconds: int | None = None
    retention: Retention | None = None
    spread: bool | None = None
    """Whether to spread the queue over all shards. A limit, except for the size of payloads, returns it to one shard."""


@dataclass(frozen=True, kw_only=True)
class StoredPolicy:
    """The policy of a queue with its version."""

    queue: str = named("topicName")
    policy: Policy
    version: int
    updated_at: datetime
    warnings: tuple[ServerWarning, ...] = ()


class Queues(Routes):
    """`app.queues`."""

    def list(self, prefix: str | None = None) -> Listing[Queue]:
        """Lists the queues, or those whose names begin with `prefix`."""
        return self._list(path("queues"), "queues", functools.partial(read, Queue), {"prefix": prefix})

    def policies(self, prefix: str | None = None) -> Listing[StoredPolicy]:
        """Lists the policies, or those of the queues whose names begin with `prefix`."""
        return self._list(path("admin", "topics"), "topics", functools.partial(read, StoredPolicy), {"prefix": prefix})

    def _get(self, queue: str) -> Flow[Queue]:
        """Reads the numbers of a queue."""
        return read(Queue, (yield from self._send("GET", path("queues", queue))))

    def _pause(self, queue: str, reason: str | None = None, *, duration: float | timedelta | None = None) -> Flow[Queue]:
        """Keeps workers from claiming tasks of a queue, until it is resumed or for `duration` seconds."""
        members = {"reason": reason, "durationSeconds": None if duration is None else seconds(duration)}
        return read(Queue, (yield from self._send("POST", path("queues", queue, "pause"), members)))

    def _resume(self, queue: str) -> Flow[Queue]:
        """Ends the pause of a queue."""
        return read(Queue, (yield from self._send("POST", path("queues", queue, "resume"))))

    def _purge(self, queue: str, *, rate: int | None = None, dry_run: bool = False) -> Flow[Operation]:
        """Starts to delete the waiting tasks of a queue, `rate` tasks per second."""
        return start(self, path("queues", queue, "purge"), {"confirm": queue}, rate, dry_run)

    def _delete(self, queue: str) -> Flow[None]:
        """Deletes a queue with its policy, pause and counters.

        Raises `Refused` with the code `queue_not_empty` while the queue has live tasks, dead letters or schedules.
        """
        yield from self._send("DELETE", path("queues", queue))

    def _policy(self, queue: str) -> Flow[StoredPolicy]:
        """Reads the policy of a queue."""
        return read(StoredPolicy, (yield from self._send("GET", path("admin", "topics", queue))))

    def _set_policy(self, queue: str, policy: Policy) -> Flow[StoredPolicy]:
        """Replaces the policy of a queue."""
        return read(StoredPolicy, (yield from self._send("PUT", path("admin", "topics", queue), write(policy))))

    def _change_policy(self, queue: str, changes: Policy) -> Flow[StoredPolicy]:
        """Changes the fields of a policy that are not `None` in `changes`."""
        return read(StoredPolicy, (yield from self._send("PATCH", path("admin", "topics", queue), write(changes))))

    def _delete_policy(self, queue: str) -> Flow[None]:
        """Deletes the policy of a queue. Its tasks stay."""
        yield from self._send("DELETE", path("admin", "topics", queue) + "?deletionPolicy=Delete")

    get, aget = both(_get)
    pause, apause = both(_pause)
    resume, aresume = both(_resume)
    purge, apurge = both(_purge)
    delete, adelete = both(_delete)
    policy, apolicy = both(_policy)
    set_policy, aset_policy = both(_set_policy)
    change_policy, achange_policy = both(_change_policy)
    delete_policy, adelete_policy = both(_delete_policy)

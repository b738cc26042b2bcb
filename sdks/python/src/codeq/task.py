"""Tasks as the server shows them, and tasks to create."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any, Literal, TypedDict

from .convert import dump

ENDED = frozenset({"COMPLETED", "FAILED", "DEAD", "CANCELLED"})
"""The states of tasks that have ended."""


@dataclass(frozen=True)
class Backoff:
    """Delays between the attempts of a task. Fields that are not set have the values of the queue."""

    policy: Literal["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"] | None = None
    base: float | timedelta | None = None
    """Delay after the first failure; a number is in seconds."""
    max: float | timedelta | None = None
    """Maximum delay; a number is in seconds."""


KeyMode = Literal["window", "untilEnded", "replace"]
"""How long an idempotency key is bound to a task.

- `window`: for a time after the creation, normally a day.
- `untilEnded`: until the task has ended.
- `replace`: the same, but a new task replaces one that still waits.
"""


class TaskOptions(TypedDict, total=False):
    """Options of a new task."""

    priority: int
    """0 to 9. Tasks with a higher priority are claimed first. Default: 0."""
    delay: float | timedelta
    """Time until the task can be claimed; a number is in seconds."""
    run_at: datetime
    """Time from which the task can be claimed."""
    max_attempts: int
    """Number of attempts before the task becomes a dead letter. Default: the server's setting, normally 5."""
    key: str
    """Idempotency key: creating a task again with the same key returns the first task. Default: a key of the SDK."""
    key_mode: KeyMode
    """How long the idempotency key is bound. Default: `window`."""
    ordering_key: str
    """Tasks of the queue with the same ordering key run one after the other."""
    fairness_key: str
    """The fairness keys of a queue share its workers."""
    backoff: Backoff
    """Delays between the attempts. Default: those of the queue."""
    expires_in: float | timedelta
    """Time until the task is cancelled if no worker has it; a number is in seconds."""
    expires_at: datetime
    """Time at which the task is cancelled if no worker has it."""
    attempt_timeout: float | timedelta
    """Maximum duration of an attempt; a number is in seconds."""
    labels: Mapping[str, str]
    """Up to 16 names with values, by which lists find the task."""


@dataclass(frozen=True)
class Task:
    """A task as the server showed it."""

    id: str
    queue: str
    state: str
    """`DELAYED`, `READY`, `LEASED`, `COMPLETED`, `FAILED`, `DEAD` or `CANCELLED`."""
    payload: Any
    attempts: int
    """Number of attempts that were started."""
    max_attempts: int
    priority: int
    created_at: datetime
    result: Any = None
    """The result of a completed task, if the task was read with it."""
    error: str | None = None
    """Why the task failed."""
    cancel_requested: bool = False
    lease_token: str = ""
    lease: float = 0
    """Length of the lease in seconds, for claimed tasks."""
    expires_at: datetime | None = None
    """Time from which no worker gets the task."""
    labels: dict[str, str] = field(default_factory=dict)
    progress: int | None = None
    """What a worker has reported last, in percent."""
    progress_text: str = ""

    @staticmethod
    def parse(members: dict[str, Any], record: dict[str, Any] | None = None) -> Task:
        """Reads a task, and its result from `record`, from the members of a response."""
        record = record or {}
        return Task(
            id=members["id"],
            queue=members["command"],
            state=members["state"],
            payload=members.get("payload"),
            attempts=members.get("attempts", 0),
            max_attempts=members.get("maxAttempts", 0),
            priority=members.get("priority", 0),
            created_at=read_time(members["createdAt"]),
            result=record.get("result"),
            error=members.get("error") or record.get("error") or members.get("lastError"),
            cancel_requested=members.get("cancelRequested", False),
            lease_token=members.get("leaseToken", ""),
            lease=members.get("leaseMs", 0) / 1000,
            expires_at=read_time(members["expiresAt"]) if "expiresAt" in members else None,
            labels=members.get("labels", {}),
            progress=members.get("progress"),
            progress_text=members.get("progressText", ""),
        )

    @property
    def has_ended(self) -> bool:
        """Whether the task will not be processed again."""
        return self.state in ENDED


@dataclass(frozen=True)
class NewTask:
    """The JSON text of a task to create."""

    text: bytes
    has_key: bool

    def with_key(self, key: str) -> bytes:
        """Returns the text with an idempotency key that needs no escapes."""
        return b'%b,"idempotencyKey":"%b"}' % (self.text[:-1], key.encode())


def new_task(
    queue: str,
    payload: object,
    *,
    priority: int | None = None,
    delay: float | timedelta | None = None,
    run_at: datetime | None = None,
    max_attempts: int | None = None,
    key: str | None = None,
    key_mode: KeyMode | None = None,
    ordering_key: str | None = None,
    fairness_key: str | None = None,
    backoff: Backoff | None = None,
    expires_in: float | timedelta | None = None,
    expires_at: datetime | None = None,
    attempt_timeout: float | timedelta | None = None,
    labels: Mapping[str, str] | None = None,
) -> NewTask:
    """Returns a task to create. A mode without a key gets a random key, because the keys of sessions have no mode."""
    key = key or (secrets.token_hex(16) if key_mode else None)
    members: dict[str, object] = {"command": queue, "payload": payload}
    options: dict[str, object] = {
        "idempotencyKey": key,
        "priority": priority,
        "maxAttempts": max_attempts,
        "idempotencyMode": key_mode,
        "orderingKey": ordering_key,
        "fairnessKey": fairness_key,
        "labels": None if labels is None else dict(labels),
    }
    lengths = {"delaySeconds": delay, "expiresInSeconds": expires_in, "attemptTimeoutSeconds": attempt_timeout}
    options |= {name: seconds(length) for name, length in lengths.items() if length is not None}
    times = {"runAt": run_at, "expiresAt": expires_at}
    options |= {name: time.astimezone(timezone.utc).isoformat() for name, time in times.items() if time is not None}
    if backoff is not None:
        lengths = {"baseSeconds": backoff.base, "maxSeconds": backoff.max}
        own = {name: seconds(length) for name, length in lengths.items() if length is not None}
        options["retry"] = {**own, "policy": backoff.policy} if backoff.policy else own
    return NewTask(dump(members | {name: value for name, value in options.items() if value is not None}), key is not None)


def seconds(length: float | timedelta) -> float:
    """Returns a duration in seconds."""
    return length.total_seconds() if isinstance(length, timedelta) else length


def read_time(text: str) -> datetime:
    """Reads a time in the format of RFC 3339."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))

"""Tasks as the server shows them."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from .options import Backoff, KeyMode, TaskOptions

# Programs also import the options from this module.
__all__ = ["ENDED", "Artifact", "Backoff", "Dependency", "KeyMode", "ServerWarning", "Task", "TaskOptions"]

ENDED = frozenset({"COMPLETED", "FAILED", "DEAD", "CANCELLED"})
"""The states of tasks that have ended."""


@dataclass(frozen=True)
class Dependency:
    """A completed task of a batch, on which another one depends."""

    name: str
    task_id: str
    result: Any = None
    result_omitted: bool = False
    """Whether the result was too large to be included. `Codeq.wait` reads it."""


@dataclass(frozen=True)
class Artifact:
    """A file of a result. `Codeq.artifact` downloads it."""

    name: str
    url: str
    content_type: str | None = None
    size: int | None = None


@dataclass(frozen=True)
class ServerWarning:
    """A part of an accepted request that the server changed or ignored."""

    field: str
    detail: str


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
    attempt_timeout: float | None = None
    """Maximum duration of an attempt in seconds."""
    run_at: datetime | None = None
    finished_at: datetime | None = None
    key: str | None = None
    """The idempotency key."""
    ordering_key: str | None = None
    fairness_key: str | None = None
    webhook: str | None = None
    worker_id: str | None = None
    """The worker that holds the lease."""
    batch_id: str | None = None
    depends_on: dict[str, Dependency] = field(default_factory=dict)
    """The tasks of the batch on which this one depends, by name."""
    schedule: str | None = None
    """The name of the schedule that created the task."""
    scheduled_for: datetime | None = None
    """The time of the run for which the schedule created it."""
    trace_parent: str | None = None
    """The W3C trace context of the creation."""
    trace_state: str | None = None
    artifacts: tuple[Artifact, ...] = ()
    """The files of the result, if the task was read with it."""
    warnings: tuple[ServerWarning, ...] = ()
    """What the server changed or ignored in the request that returned this task."""
    error_type: str | None = None
    """The class of the exception that `error` describes, in the language of the worker."""
    error_stack: str | None = None
    """Its stack trace."""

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
            result=record.get("result", members.get("result")),
            error=members.get("error") or record.get("error") or members.get("lastError"),
            cancel_requested=members.get("cancelRequested", False),
            lease_token=members.get("leaseToken", ""),
            lease=members.get("leaseMs", 0) / 1000,
            expires_at=read_time(members["expiresAt"]) if "expiresAt" in members else None,
            labels=members.get("labels", {}),
            progress=members.get("progress"),
            progress_text=members.get("progressText", ""),
            attempt_timeout=members.get("attemptTimeoutSeconds"),
            run_at=read_time(members["runAt"]) if "runAt" in members else None,
            finished_at=read_time(members["finishedAt"]) if "finishedAt" in members else None,
            key=members.get("idempotencyKey"),
            ordering_key=members.get("orderingKey"),
            fairness_key=members.get("fairnessKey"),
            webhook=members.get("webhook"),
            worker_id=members.get("workerId"),
            batch_id=members.get("batchId"),
            depends_on={each["name"]: _dependency(each) for each in members["dependsOn"]} if "dependsOn" in members else {},
            schedule=members.get("scheduleId"),
            scheduled_for=read_time(members["scheduledFor"]) if "scheduledFor" in members else None,
            trace_parent=members.get("traceParent"),
            trace_state=members.get("traceState"),
            artifacts=tuple(map(_artifact, record.get("artifacts", ()))),
            warnings=tuple(map(_warning, members.get("warnings", ()))),
            error_type=members.get("errorType") or record.get("errorType"),
            error_stack=members.get("errorStack") or record.get("errorStack"),
        )

    @property
    def has_ended(self) -> bool:
        """Whether the task will not be processed again."""
        return self.state in ENDED


def _dependency(members: dict[str, Any]) -> Dependency:
    return Dependency(members["name"], members["taskId"], members.get("result"), members.get("resultOmitted", False))


def _artifact(members: dict[str, Any]) -> Artifact:
    return Artifact(members["name"], members["url"], members.get("contentType"), members.get("size"))


def _warning(members: dict[str, Any]) -> ServerWarning:
    return ServerWarning(members["field"], members["detail"])


def read_time(text: str) -> datetime:
    """Reads a time in the format of RFC 3339."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))

"""Tasks as the server shows them."""

from collections.abc import Callable
from dataclasses import MISSING, dataclass, field, fields
from datetime import datetime
from typing import Any

from .convert import unwrapped
from .errors import MissingResult
from .options import Backoff, KeyMode, TaskOptions

# Programs also import the options from this module.
__all__ = ["ENDED", "Artifact", "Backoff", "Dependency", "KeyMode", "ServerWarning", "Task", "TaskOptions", "Waiting"]

ENDED = frozenset({"COMPLETED", "FAILED", "DEAD", "CANCELLED"})
"""The states of tasks that have ended."""


@dataclass(frozen=True)
class Dependency:
    """An ended task of a batch, on which another one depends."""

    name: str
    task_id: str
    """Empty if the task was cancelled before it was created."""
    result: Any = None
    """The result as the server stores it: an object."""
    result_omitted: bool = False
    """Whether the result is missing. The server omits large results, and a worker fetches them before it calls the function.

    In a function, it is true only beyond 64 MiB of fetched results, and if the result is deleted or the token may not read it.
    """
    state: str = "COMPLETED"
    """With `if_failed="run"`, also `FAILED`, `DEAD` or `CANCELLED`. Then there is no result."""
    error: str | None = None
    skipped: bool = False
    """Whether the batch continues without it. Its state is `CANCELLED`."""
    child_batch_id: str | None = None
    """For the callback `died`: the child batch that has failed."""

    @property
    def value(self) -> Any:
        """What its function returned, as JSON. `TaskFunction.value_of` also applies the return hint.

        Raises `MissingResult` if the task was skipped or its result is missing. After a failure, it is `None`; see `require_value`.
        """
        if self.skipped:
            raise MissingResult(f"the dependency {self.name!r} has no result: it was skipped")
        if self.result_omitted:
            raise MissingResult(f"the result of {self.name!r} is not included; read it from the results of the batch")
        return unwrapped(self.result)

    def require_value(self) -> Any:
        """Like `value`, but also raises `MissingResult` if the task has failed, is dead or was cancelled."""
        value = self.value
        require_completed(f"the dependency {self.name!r}", self.state, self.error)
        return value


def require_completed(subject: str, state: str, error: str | None) -> None:
    """Raises `MissingResult` unless the ended task that `subject` names has completed."""
    if state != "COMPLETED":
        raise MissingResult(f"{subject} has no result: it is {state}{f' ({error})' if error else ''}")


@dataclass(frozen=True)
class Waiting:
    """What a task waits for in its batch."""

    name: str | None = None
    """Its own name in the batch."""
    limit: str | None = None
    """`maxPending`, `maxTasks` or `maxBytes` if it waits for room."""
    depends_on: tuple[str, ...] = ()
    """References to its dependencies, which `Codeq.get` accepts."""
    depends_on_all: bool = False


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
    """`DELAYED`, `READY`, `LEASED`, `COMPLETED`, `FAILED`, `DEAD` or `CANCELLED`; `WAITING` only if a filter asks for it."""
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
    saved_state: dict[str, Any] | None = None
    """What its attempts had saved when it was claimed or read. Lists omit it."""
    instance: str | None = None
    """The process that holds the lease, by default `HOST:PID`."""
    has_logs: bool = False
    """Whether a handler has logged lines. `Codeq.logs` reads them."""
    redacted: bool = False
    """Whether the payload and the result are missing because the token may not read them."""
    parent_task_id: str | None = None
    """The task that has added this one to its batch."""
    waiting: Waiting | None = None
    """Set in the state `WAITING`. Then `id` is a reference, which only `Codeq.get` and `Codeq.wait` accept."""

    @staticmethod
    def parse(members: dict[str, Any], record: dict[str, Any] | None = None) -> Task:
        """Reads a task, and its result from `record`, from the members of a response."""
        # Each create and each claim comes here. The constructor of a frozen class would make a call for each field,
        # and a response has few of them.
        task = object.__new__(Task)
        values = vars(task)
        values.update(_DEFAULTS, labels={}, depends_on={})
        values.update(id=members["id"], queue=members["command"], state=members["state"])
        values["created_at"] = read_time(members["createdAt"])
        for member in members.keys() & _MEMBERS.keys():
            name, convert = _MEMBERS[member]
            values[name] = convert(members[member]) if convert else members[member]
        record = record or {}
        values["error"] = members.get("error") or record.get("error") or members.get("lastError")
        if record:
            values["result"] = record.get("result", task.result)
            values["artifacts"] = tuple(map(_artifact, record.get("artifacts", ())))
            values["error_type"] = task.error_type or record.get("errorType")
            values["error_stack"] = task.error_stack or record.get("errorStack")
        return task

    @property
    def has_ended(self) -> bool:
        """Whether the task will not be processed again."""
        return self.state in ENDED


def _dependency(members: dict[str, Any]) -> Dependency:
    is_omitted, state = members.get("resultOmitted", False), members.get("state", "COMPLETED")
    failure = members.get("error"), members.get("skipped", False), members.get("childBatchId")
    return Dependency(members["name"], members["taskId"], members.get("result"), is_omitted, state, *failure)


def _waiting(members: dict[str, Any]) -> Waiting:
    depends_on = tuple(members.get("dependsOn", ()))
    return Waiting(members.get("name"), members.get("limit"), depends_on, members.get("dependsOnAll", False))


def _artifact(members: dict[str, Any]) -> Artifact:
    return Artifact(members["name"], members["url"], members.get("contentType"), members.get("size"))


def _warning(members: dict[str, Any]) -> ServerWarning:
    return ServerWarning(members["field"], members["detail"])


def read_time(text: str) -> datetime:
    """Reads a time in the format of RFC 3339."""
    return datetime.fromisoformat(text)


_DEFAULTS = {each.name: each.default for each in fields(Task) if each.default is not MISSING}
_DEFAULTS |= {"payload": None, "attempts": 0, "max_attempts": 0, "priority": 0}

_MEMBERS: dict[str, tuple[str, Callable[[Any], object] | None]] = {
    "payload": ("payload", None),
    "attempts": ("attempts", None),
    "maxAttempts": ("max_attempts", None),
    "priority": ("priority", None),
    "result": ("result", None),
    "cancelRequested": ("cancel_requested", None),
    "leaseToken": ("lease_token", None),
    "leaseMs": ("lease", lambda length: length / 1000),
    "expiresAt": ("expires_at", read_time),
    "labels": ("labels", None),
    "progress": ("progress", None),
    "progressText": ("progress_text", None),
    "attemptTimeoutSeconds": ("attempt_timeout", None),
    "runAt": ("run_at", read_time),
    "finishedAt": ("finished_at", read_time),
    "idempotencyKey": ("key", None),
    "orderingKey": ("ordering_key", None),
    "fairnessKey": ("fairness_key", None),
    "webhook": ("webhook", None),
    "workerId": ("worker_id", None),
    "batchId": ("batch_id", None),
    "dependsOn": ("depends_on", lambda tasks: {each["name"]: _dependency(each) for each in tasks}),
    "scheduleId": ("schedule", None),
    "scheduledFor": ("scheduled_for", read_time),
    "traceParent": ("trace_parent", None),
    "traceState": ("trace_state", None),
    "warnings": ("warnings", lambda warnings: tuple(map(_warning, warnings))),
    "errorType": ("error_type", None),
    "errorStack": ("error_stack", None),
    "savedState": ("saved_state", None),
    "instance": ("instance", None),
    "hasLogs": ("has_logs", None),
    "redacted": ("redacted", None),
    "parentTaskId": ("parent_task_id", None),
    "waiting": ("waiting", _waiting),
}
"""The optional members of a task in a response, each with its field and the conversion of its value."""

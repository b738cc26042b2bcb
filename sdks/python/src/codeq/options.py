"""Tasks to create, and their options."""

import copy
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, TypedDict, Unpack

QUEUE_NAME = re.compile(r"[A-Za-z0-9._:-]{1,128}")
"""The names that the server accepts for a queue."""


@dataclass(frozen=True)
class Backoff:
    """Delays between the attempts of a task. Fields that are not set have the values of the queue."""

    policy: Literal["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"] | None = None
    base: float | timedelta | None = None
    """Delay after the first failure; a number is in seconds."""
    max: float | timedelta | None = None
    """Maximum delay; a number is in seconds."""


KeyMode = Literal["window", "untilEnded", "replace", "debounce"]
"""How long an idempotency key is bound to a task.

- `window`: for a time after the creation, normally a day.
- `untilEnded`: until the task has ended.
- `replace`: the same, but a new task replaces one that still waits. While the task runs, a new one is discarded.
- `debounce`: like `replace`, but while the task runs, a new one waits for it.
"""


SavedState = Literal["keep", "clear"]
"""What an edit or a redrive does with the saved steps of a task. By default, only a changed payload clears them."""


OnRedrive = Literal["repeat", "keep"]
"""What a redrive in a batch does. Default: `repeat`.

- `repeat`: it also repeats the tasks and callbacks that followed from the failure.
- `keep`: it repeats none of them, and the batch creates each callback once.
"""


WhenFull = Literal["wait", "refuse"]
"""What happens to tasks at `max_pending` or at a quota. Default: `wait`.

- `wait`: they wait for free capacity.
- `refuse`: the server refuses new tasks with status 429, and a bulk redrive skips a task.
"""


IfFailed = Literal["wait", "cancel", "run"]
"""What happens to a task of a batch if a task on which it depends fails, is dead or is cancelled.

- `wait`: it waits for a redrive. The default.
- `cancel`: it is cancelled.
- `run`: it starts nevertheless.
"""


@dataclass(frozen=True)
class DependsOn:
    """A dependency with its own `if_failed`, for `NewTask.after`."""

    name: str
    if_failed: IfFailed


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
    """How long the idempotency key is bound. Each mode except `window` needs a `key`. Default: `window`."""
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
    webhook: str
    """URL to which the server sends the result."""


class NewTask:
    """A task that is not created yet: for a batch, a schedule or a middleware. `TaskFunction.prepare` also makes one."""

    def __init__(self, queue: str, payload: object, **options: Unpack[TaskOptions]) -> None:
        """Raises `TypeError` for an unknown option."""
        for name in options:
            if name not in FIELDS:
                raise TypeError(f"unknown option {name!r}; the options are {', '.join(FIELDS)}")
        self.queue = queue
        self.payload = payload
        self.options = options
        self._in_batch: dict[str, object] = {}

    def __repr__(self) -> str:
        return f"<NewTask {self.queue}>"

    def named(self, name: str) -> NewTask:
        """Returns the task with a name, by which later tasks of its batch depend on it."""
        return self._with(name=name)

    def keyed(self, key: str) -> NewTask:
        """Returns the task with a key that identifies it among the children of a task, in place of its content."""
        return self._with(key=key)

    def after(self, *names: str | DependsOn, if_failed: IfFailed | None = None) -> NewTask:
        """Returns the task such that it starts when the named tasks of its batch have completed."""
        items = [{"name": each.name, "ifFailed": each.if_failed} if isinstance(each, DependsOn) else each for each in names]
        return self._with(dependsOn=items, ifFailed=if_failed)

    def after_all(self, *, if_failed: IfFailed | None = None) -> NewTask:
        """Returns the task such that it starts when its batch is sealed and all other tasks have completed.

        These include the tasks that running ones add. `Job.batch_results` reads their results.
        """
        return self._with(dependsOnAll=True, ifFailed=if_failed)

    def _with(self, **members: object) -> NewTask:
        changed = copy.copy(self)
        changed._in_batch = self._in_batch | {name: value for name, value in members.items() if value is not None}
        return changed

    def members(self, *, in_batch: bool = False) -> dict[str, object]:
        """Returns the members of the task in a request."""
        if self._in_batch and not in_batch:
            raise ValueError("keyed(), named(), after() and after_all() apply only to the tasks of a batch")
        members = {"command": self.queue, "payload": self.payload, **self._in_batch}
        for name, value in self.options.items():
            if value is not None:
                field, convert = FIELDS[name]
                members[field] = convert(value)
        return members


def seconds(length: float | timedelta) -> float:
    """Returns a duration in seconds."""
    return length.total_seconds() if isinstance(length, timedelta) else length


def timestamp(time: datetime) -> str:
    """Returns a time in the format of RFC 3339. A time without a zone is local."""
    return time.astimezone(UTC).isoformat()


def _backoff(backoff: Backoff) -> dict[str, object]:
    lengths = {"baseSeconds": backoff.base, "maxSeconds": backoff.max}
    members: dict[str, object] = {name: seconds(length) for name, length in lengths.items() if length is not None}
    return {**members, "policy": backoff.policy} if backoff.policy else members


def _same(value: object) -> object:
    return value


FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {
    "priority": ("priority", _same),
    "delay": ("delaySeconds", seconds),
    "run_at": ("runAt", timestamp),
    "max_attempts": ("maxAttempts", _same),
    "key": ("idempotencyKey", _same),
    "key_mode": ("idempotencyMode", _same),
    "ordering_key": ("orderingKey", _same),
    "fairness_key": ("fairnessKey", _same),
    "backoff": ("retry", _backoff),
    "expires_in": ("expiresInSeconds", seconds),
    "expires_at": ("expiresAt", timestamp),
    "attempt_timeout": ("attemptTimeoutSeconds", seconds),
    "labels": ("labels", dict),
    "webhook": ("webhook", _same),
}
"""The field of each option in a request, and the conversion of its value."""

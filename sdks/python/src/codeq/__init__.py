"""Create and process tasks of codeq, a durable task queue server.

    from codeq import Codeq

    app = Codeq()

    @app.task("mail")
    def send(to: str) -> dict:
        return {"sent": to}

    send.create(to="you@example.org")
    app.work()

Reading order: `app` and `function` (what applications use), `job` (what handlers use), `calls` (one call with its retries),
`creation`, `routes`, `http`, `worker`, `execution`, `convert` (type hints and JSON), `testing`.
"""

from .app import Codeq, WorkerOptions
from .convert import Mismatch
from .errors import Error, MissingResult, OutcomeUnknown, Problem, Refused, TaskFailed, Unavailable, WorkerFailed
from .function import TaskFunction, TaskHandle
from .hooks import Creation, Event, Middleware
from .job import Fail, Interruption, Job, Release, Retry, current_job
from .log_handler import LogHandler
from .options import Backoff, DependsOn, IfFailed, KeyMode, NewTask, OnRedrive, SavedState, TaskOptions, WhenFull
from .routes.base import Listing
from .routes.batches import Batch, BatchMember, BatchOptions, BatchResult, BatchState
from .routes.dead_letters import DeadGroup, DeadGroups
from .routes.events import Change
from .routes.filter import Filter
from .routes.logs import AttemptLog, TaskLogs
from .routes.operations import Operation
from .routes.queues import LeaseLengths, Limits, Policy, Queue, QueueBackoff, Retention, StoredPolicy
from .routes.quotas import Quota, QuotaUsage, ShardUsage, TenantLimits
from .routes.schedules import Declaration, Schedule
from .routes.tasks import HistoryEntry, WorkerInfo, WorkerInstance
from .routes.webhooks import Delivery
from .task import Artifact, Dependency, ServerWarning, Task, Waiting

__all__ = [
    "Artifact",
    "AttemptLog",
    "Backoff",
    "Batch",
    "BatchMember",
    "BatchOptions",
    "BatchResult",
    "BatchState",
    "Change",
    "Codeq",
    "Creation",
    "DeadGroup",
    "DeadGroups",
    "Declaration",
    "Delivery",
    "Dependency",
    "DependsOn",
    "Error",
    "Event",
    "Fail",
    "Filter",
    "HistoryEntry",
    "IfFailed",
    "Interruption",
    "Job",
    "KeyMode",
    "LeaseLengths",
    "Limits",
    "Listing",
    "LogHandler",
    "Middleware",
    "Mismatch",
    "MissingResult",
    "NewTask",
    "OnRedrive",
    "Operation",
    "OutcomeUnknown",
    "Policy",
    "Problem",
    "Queue",
    "QueueBackoff",
    "Quota",
    "QuotaUsage",
    "Refused",
    "Release",
    "Retention",
    "Retry",
    "SavedState",
    "Schedule",
    "ServerWarning",
    "ShardUsage",
    "StoredPolicy",
    "Task",
    "TaskFailed",
    "TaskFunction",
    "TaskHandle",
    "TaskLogs",
    "TaskOptions",
    "TenantLimits",
    "Unavailable",
    "Waiting",
    "WhenFull",
    "WorkerFailed",
    "WorkerInfo",
    "WorkerInstance",
    "WorkerOptions",
    "current_job",
]

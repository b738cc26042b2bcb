"""The names on the wire are those of the OpenAPI document that the server serves."""

import inspect

from harness import Server

from codeq import options, routes, task
from codeq.routes.base import _fields

SCHEMAS = {
    "Declaration": "ScheduleDeclaration",
    "Delivery": "Callback",
    "LeaseLengths": "TopicLease",
    "Limits": "TopicLimits",
    "Policy": "TopicPolicy",
    "QueueBackoff": "TopicBackoff",
    "Quota": "TenantQuota",
    "Retention": "TopicRetention",
    "Run": "LastRun",
    "ServerWarning": "Warning",
    "StoredPolicy": "Topic",
    "WorkerInfo": "Worker",
}
"""The records whose schema has another name."""
OMITTED = {
    "AttemptLog": "position",
    "Batch": "updatedAt",
    "BatchMember": "payload payloadOmitted",
    "DeadGroup": "errorSummary tenantId",
    "Delivery": "webhookId",
    "HistoryEntry": "delayMs leaseMs position",
    "Operation": "commands request startedBy tenantId updatedAt",
    "Queue": "claimedTotal inPerSecond nextDueAt outPerSecond pausedBy readyAges readyAgesEstimated readyByPriority series shard "
    "tenantId updatedAt waiters",
    "Run": "local",
    "Schedule": "countsFromStart createdAt lastSkipped updatedAt version",
    "StoredPolicy": "createdAt tenantId topicId",
    "Task": "deadLetterTopic errorSummary idempotencyMode lastKnownLocation leaseUntil payloadBytes payloadEncoding "
    "payloadPreview resultKey retry savedStateOmitted status tenantId updatedAt",
    "WorkerInfo": "lastExtendAt nodes",
    "WorkerInstance": "nodes",
}
"""The members that the SDK does not show, besides the `warnings` that any answer can have."""


def shapes() -> dict[str, set[str]]:
    found = {
        name: {member for _, member, _ in _fields(kind)}
        for module in (task, *dict(inspect.getmembers(routes, inspect.ismodule)).values())
        for name, kind in vars(module).items()
        if getattr(kind, "__module__", None) == module.__name__ and hasattr(kind, "__dataclass_fields__")
    }
    del found["Change"], found["Usage"]  # The first keeps all members of an event, and the second is only a base class.
    found["HistoryEntry"] ^= {"instance", "actor"}  # The instance is a member of the actor.
    found["Task"] = {"id", "command", "state", "createdAt", "error", "lastError", *task._MEMBERS}
    found["NewTask"] = {"command", "payload", "sessionKey", *(member for member, _ in options.FIELDS.values())}
    return found


def test_each_record_has_the_members_of_its_schema(server: Server) -> None:
    schemas = server.get("/openapi.json")["components"]["schemas"]
    unknown, omitted = {}, {}
    for name, members in shapes().items():
        documented = schemas[SCHEMAS.get(name, name)]["properties"].keys()
        if extra := members - documented:
            unknown[name] = extra
        if lacking := documented - members - {"warnings"}:
            omitted[name] = " ".join(sorted(lacking))
    assert unknown == {}
    assert omitted == OMITTED

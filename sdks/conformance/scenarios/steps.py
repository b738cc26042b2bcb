"""Commands and payloads that many scenarios use."""

from __future__ import annotations

from harness import Json, Subject, expect

LEASE_MS = 120_000
"""Length of the leases in scenarios that are not about leases. None of them ends while a step waits for its outcome."""


def work(subject: Subject, queue: str, slots: int = 4, lease_ms: int = LEASE_MS) -> None:
    """Starts the worker of a subject for one queue."""
    subject.ask("work", queues=[queue], slots=slots, leaseMs=lease_ms)


def returns(value: object) -> dict[str, object]:
    """Returns a payload whose handler returns `value`."""
    return {"act": "return", "value": value}


def sleeps(milliseconds: int, value: object = None) -> dict[str, object]:
    """Returns a payload whose handler sleeps and then returns `value`, or an empty object."""
    return {"act": "sleep", "ms": milliseconds, "value": value or {}}


def completed(subject: Subject, task: str) -> Json:
    """Expects that a task completes, and returns its result."""
    reply = subject.result(task)
    expect(reply.get("state") == "COMPLETED", f"task {task} has not completed: {reply}")
    return reply.get("result") or {}

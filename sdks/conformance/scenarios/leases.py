"""Keeping leases, and interrupting handlers."""

from __future__ import annotations

from harness import (
    Run,
    expect,
    expect_equal,
)

from .catalog import scenario, timed_scenario
from .steps import completed, returns, sleeps, work

EXTENDED_LEASE_MS = 15_000
"""Length of the leases in scenarios that wait for an extension. A stall of some seconds does not end them."""


@timed_scenario
def heartbeats(run: Run) -> None:
    """Keeps tasks that take longer than the lease."""
    subject = run.subject()
    tasks = [subject.create(run.queue, sleeps(4_000, {"kept": number})) for number in range(5)]
    work(subject, run.queue, slots=5, lease_ms=1_000)
    for number, task in enumerate(tasks):
        expect_equal(subject.result(task).get("result"), {"kept": number}, "result")
        expect_equal(len(subject.events("started", task)), 1, "attempts")
    expect_equal(subject.events("interrupted"), [], "interrupted handlers")


@timed_scenario
def short_lease(run: Run) -> None:
    """Extends a lease in time if the server grants a shorter one than the worker has asked for."""
    server = run.own_server("--queue-lease-max", "2s", "--queue-lease-default", "2s")
    subject = run.subject(server.url)
    work(subject, run.queue, lease_ms=60_000)
    task = subject.create(run.queue, sleeps(5_000), maxAttempts=1)
    expect_equal(subject.result(task).get("state"), "COMPLETED", "state")


@timed_scenario
def lease_lost(run: Run) -> None:
    """Tells a handler that it lost its lease when the server does not answer, and repeats the task later."""
    server = run.own_server()
    subject = run.subject(server.url)
    work(subject, run.queue, slots=1, lease_ms=1_000)
    task = subject.create(run.queue, sleeps(6_000, {"done": True}))
    subject.event("started", task)
    with server.paused():
        expect_equal(subject.event("interrupted", task, longest=15).members.get("reason"), "lease_lost", "reason")
        subject.event("finished", task, longest=5)
    expect_equal(subject.result(task).get("result"), {"done": True}, "result after the interruption")
    # A slow disk can cost further leases.
    expect(server.task(task)["attempts"] >= 2, "the task was not repeated")


@scenario
def lease_ended(run: Run) -> None:
    """Tells a handler that its lease was ended at the server."""
    subject = run.subject()
    work(subject, run.queue, lease_ms=EXTENDED_LEASE_MS)
    task = subject.create(run.queue, sleeps(600_000))
    subject.event("started", task)
    run.server.post(f"/v1/codeq/tasks/{task}/cancel", {"force": True})
    expect_equal(subject.event("interrupted", task).members.get("reason"), "lease_lost", "reason")
    next_one = subject.create(run.queue, returns({"next": 1}))
    expect_equal(subject.result(next_one).get("state"), "COMPLETED", "the next task")


@scenario
def cancel(run: Run) -> None:
    """Cancels a waiting task at once, and interrupts the handler of a running one."""
    subject = run.subject()
    waiting = subject.create(run.queue, sleeps(600_000), delayMs=600_000)
    expect_equal(subject.ask("cancel", task=waiting).get("state"), "CANCELLED", "state of the waiting task")
    work(subject, run.queue, lease_ms=EXTENDED_LEASE_MS)
    running = subject.create(run.queue, sleeps(600_000))
    subject.event("started", running)
    expect_equal(subject.ask("cancel", task=running).get("state"), "LEASED", "state of the running task")
    expect_equal(subject.event("interrupted", running).members.get("reason"), "cancelled", "reason")
    expect_equal(subject.result(running).get("state"), "CANCELLED", "state after the interruption")


@scenario
def attempt_timeout(run: Run) -> None:
    """Interrupts a handler at the time limit of its attempt, and frees the slot even if the handler ignores that."""
    subject = run.subject()
    # The first extension of such a lease comes too late to reveal that the attempt is over.
    work(subject, run.queue, slots=1, lease_ms=600_000)
    for act in ("sleep", "hang"):
        task = subject.create(run.queue, {**sleeps(600_000), "act": act}, attemptTimeoutMs=1_500, maxAttempts=100)
        subject.event("started", task)
        subject.ask("cancel", task=task)
        if act == "sleep":
            subject.event("finished", task)
        expect_equal(completed(subject, subject.create(run.queue, returns({"after": act}))), {"after": act}, "the next task")
    subject.kill()

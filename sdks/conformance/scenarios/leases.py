"""Keeping leases, and interrupting handlers."""

import json
import time
from collections import Counter
from functools import partial

from harness import (
    PASS,
    Run,
    expect_equal,
    expect_timely,
    until,
)

from .catalog import scenario
from .steps import ENDLESS_MS, MANY_ATTEMPTS, SHORT_LEASE_MS, completed, returns, sleeps, work

EXTENDED_LEASE_MS = 30_000
"""Length of the leases in scenarios that wait for an extension. A stall of 15 s does not end them."""


@scenario
def heartbeats(run: Run) -> None:
    """Keeps tasks that take longer than the lease."""
    subject = run.subject()
    payloads = [sleeps(4 * SHORT_LEASE_MS, {"kept": number}) for number in range(5)]
    tasks = [subject.create(run.queue, payload, maxAttempts=MANY_ATTEMPTS) for payload in payloads]
    work(subject, run.queue, slots=5, lease_ms=SHORT_LEASE_MS)
    # The server refuses the result of each attempt whose lease the worker has not extended several times.
    for number, task in enumerate(tasks):
        expect_equal(completed(subject, task), {"kept": number}, "result")
    expect_timely(len(subject.events("started")) == 5, "a task was repeated")
    expect_timely(not subject.events("interrupted"), "a handler was interrupted")


@scenario
def large_claims(run: Run) -> None:
    """Fills all of its many slots from a backlog and claims no further task, whether or not the server grants larger claims."""
    slots, backlog = 90, 200
    for server in (run.server, run.own_server("--limits-batch-claim", "10")):
        proxy = run.proxy(server, lambda _: PASS)
        subject = run.subject(proxy.url)
        subject.ask("createMany", queue=run.queue, payloads=[sleeps(ENDLESS_MS)] * backlog)
        work(subject, run.queue, slots=slots)
        until(partial(lambda own: len(own.events("started")) >= slots, subject), "each slot has a task")
        states = Counter(task["state"] for task in server.tasks(run.queue))
        expect_equal(states, Counter(LEASED=slots, READY=backlog - slots), "states")
        counts = [json.loads(call.body)["count"] for call in proxy.calls if "/claim/batch" in call.path]
        expect_timely(max(counts) > 10, "no claim has asked for more than 10 tasks")
        subject.ask("stop", graceMs=0)


@scenario
def short_lease(run: Run) -> None:
    """Extends a lease in time if the server grants a shorter one than the worker has asked for."""
    granted = f"{2 * SHORT_LEASE_MS}ms"
    server = run.own_server("--queue-lease-max", granted, "--queue-lease-default", granted)
    subject = run.subject(server.url)
    work(subject, run.queue)
    completed(subject, subject.create(run.queue, sleeps(5 * SHORT_LEASE_MS), maxAttempts=MANY_ATTEMPTS))
    expect_timely(len(subject.events("started")) == 1, "the task was repeated")


@scenario
def lease_lost(run: Run) -> None:
    """Tells a handler that it lost its lease when the server does not answer, and repeats the task later."""
    server = run.own_server()
    subject = run.subject(server.url)
    work(subject, run.queue, slots=1, lease_ms=SHORT_LEASE_MS)
    task = subject.create(run.queue, sleeps(ENDLESS_MS), maxAttempts=1)
    subject.event("started", task)
    with server.paused():
        begun = time.monotonic()
        expect_equal(subject.event("interrupted", task).members.get("reason"), "lease_lost", "reason")
        subject.event("finished", task)
        expect_timely(time.monotonic() - begun < 15, "the handler was interrupted late")
    server.wait_state(task, "DEAD")
    server.patch(f"/v1/codeq/tasks/{task}", {"payload": returns({"done": True}), "maxAttempts": MANY_ATTEMPTS})
    server.post(f"/v1/codeq/tasks/{task}/redrive", {})
    expect_equal(completed(subject, task), {"done": True}, "result after the interruption")


@scenario
def lease_ended(run: Run) -> None:
    """Tells a handler that its lease was ended at the server."""
    subject = run.subject()
    work(subject, run.queue, lease_ms=EXTENDED_LEASE_MS)
    task = subject.create(run.queue, sleeps(ENDLESS_MS))
    subject.event("started", task)
    run.server.post(f"/v1/codeq/tasks/{task}/cancel", {"force": True})
    expect_equal(subject.event("interrupted", task).members.get("reason"), "lease_lost", "reason")
    next_one = subject.create(run.queue, returns({"next": 1}))
    expect_equal(subject.result(next_one).get("state"), "COMPLETED", "the next task")


@scenario
def cancel(run: Run) -> None:
    """Cancels a waiting task at once, and interrupts the handler of a running one."""
    subject = run.subject()
    waiting = subject.create(run.queue, sleeps(ENDLESS_MS), delayMs=ENDLESS_MS)
    expect_equal(subject.ask("cancel", task=waiting).get("state"), "CANCELLED", "state of the waiting task")
    work(subject, run.queue, lease_ms=EXTENDED_LEASE_MS)
    running = subject.create(run.queue, sleeps(ENDLESS_MS))
    subject.event("started", running)
    expect_equal(subject.ask("cancel", task=running).get("state"), "LEASED", "state of the running task")
    expect_equal(subject.event("interrupted", running).members.get("reason"), "cancelled", "reason")
    expect_equal(subject.result(running).get("state"), "CANCELLED", "state after the interruption")


@scenario
def progress(run: Run) -> None:
    """Notices a cancellation and a lost lease at the next progress report, long before it extends the lease."""

    def shows_progress(task: str) -> bool:
        return run.server.task(task).get("progress") == 50

    subject = run.subject()
    work(subject, run.queue, lease_ms=ENDLESS_MS)
    for force, reason in [(False, "cancelled"), (True, "lease_lost")]:
        task = subject.create(run.queue, {"act": "progress"})
        until(partial(shows_progress, task), "the server shows the progress")
        run.server.post(f"/v1/codeq/tasks/{task}/cancel", {"force": force})
        expect_equal(subject.event("interrupted", task).members.get("reason"), reason, "reason")
        run.server.wait_state(task, "CANCELLED")


@scenario
def attempt_timeout(run: Run) -> None:
    """Interrupts a handler at the time limit of its attempt, and frees the slot even if the handler ignores that."""
    subject = run.subject()
    # The first extension of such a lease comes too late to reveal that the attempt is over.
    work(subject, run.queue, slots=1)
    for act in ("sleep", "hang"):
        task = subject.create(run.queue, {**sleeps(ENDLESS_MS), "act": act}, attemptTimeoutMs=1_500, maxAttempts=MANY_ATTEMPTS)
        subject.event("started", task)
        subject.ask("cancel", task=task)
        if act == "sleep":
            subject.event("finished", task)
        expect_equal(completed(subject, subject.create(run.queue, returns({"after": act}))), {"after": act}, "the next task")
    subject.kill()

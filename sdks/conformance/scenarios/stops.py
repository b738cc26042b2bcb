"""Workers that stop or are killed."""

import threading
import time

from harness import (
    LONGEST,
    Run,
    Treatment,
    expect,
    expect_equal,
    expect_timely,
    until,
)

from .catalog import long_scenario, scenario
from .steps import ENDLESS_MS, LEASE_MS, MANY_ATTEMPTS, SHORT_LEASE_MS, returns, sleeps, work

UNHARMED = {("COMPLETED", 1), ("READY", 0)}
"""The states and numbers of attempts that a task may have after a graceful stop."""
HANGS = {"act": "hang", "ms": ENDLESS_MS}
"""The payload of a handler that ignores the stop."""


@scenario
def stop(run: Run) -> None:
    """Finishes running tasks when the worker stops, and claims no more."""
    subject = run.subject()
    # A worker that claimed all of these would not stop within the time limit of the reply.
    tasks = subject.ask("createMany", queue=run.queue, payloads=[sleeps(1_500)] * 300)["tasks"]
    work(subject, run.queue, slots=2)
    subject.event("started", "", count=2)
    subject.ask("stop", graceMs=ENDLESS_MS)
    started = {event.task for event in subject.events("started")}
    expect_timely(len(started) == 2, f"{len(started)} tasks have started")
    states = {task["id"]: task["state"] for task in run.server.tasks(run.queue)}
    for task in tasks:
        expect_equal(states[task], "COMPLETED" if task in started else "READY", "state when the worker has stopped")


@scenario
def stop_during_claim(run: Run) -> None:
    """Finishes or returns a task whose claim is answered after the stop has begun."""
    held, stopping = threading.Event(), threading.Event()

    def hold(answer: bytes) -> None:
        if b"leaseToken" in answer and not held.is_set():
            held.set()
            stopping.wait(LONGEST)

    subject = run.subject(run.proxy(run.server, lambda _: Treatment(before_answer=hold)).url)
    work(subject, run.queue)
    task = run.server.post("/v1/codeq/tasks", {"command": run.queue, "payload": returns({}), "maxAttempts": 1})["id"]
    until(held.is_set, "the server answers a claim")
    sent = subject.send("stop", graceMs=ENDLESS_MS)
    # No event says that the stop has begun. A worker that aborts its claim does so within this time.
    time.sleep(0.3)
    stopping.set()
    expect_equal(subject.reply(sent).get("ok"), True, "reply to `stop`")
    found = run.server.task(task)
    expect((found["state"], found.get("attempts", 0)) in UNHARMED, f"the task is stranded or has lost an attempt: {found}")


@scenario
def stop_busy(run: Run) -> None:
    """Strands no task and costs no attempt when a busy worker stops; `--stops` says how often."""
    subject = run.subject()
    for turn in range(run.stops):
        work(subject, run.queue, slots=8)
        run.server.post(
            "/v1/codeq/tasks/batch", {"tasks": [{"command": run.queue, "payload": {"act": "nothing"}, "maxAttempts": 1}] * 20}
        )
        time.sleep(turn % 10 / 2000)
        subject.ask("stop", graceMs=ENDLESS_MS)
    until(lambda: not any(task["state"] == "LEASED" for task in run.server.tasks(run.queue)), "no task is leased")
    found = {(task["state"], task.get("attempts", 0)) for task in run.server.tasks(run.queue)}
    expect(found <= UNHARMED, f"states and attempts: {found}")


@scenario
def stop_late(run: Run) -> None:
    """Interrupts handlers that take longer than the grace period, and returns their tasks."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, sleeps(ENDLESS_MS))
    subject.event("started", task)
    begun = time.monotonic()
    subject.ask("stop", graceMs=300)
    expect_timely(time.monotonic() - begun < 20, "the worker stopped late")
    expect_equal(subject.event("interrupted", task).members.get("reason"), "stopping", "reason")
    found = run.server.task(task)
    expect_equal((found["state"], found.get("attempts", 0)), ("READY", 0), "state and attempts of the returned task")


@long_scenario
def stop_default(run: Run) -> None:
    """Drains for 25 s by default, returns the task of a handler that ignores the stop, and has stopped within 30 s."""
    subject = run.subject()
    subject.ask("work", queues=[run.queue], slots=4, leaseMs=LEASE_MS, defaultStop=True)
    task = subject.create(run.queue, HANGS, maxAttempts=1)
    obedient = subject.create(run.queue, sleeps(ENDLESS_MS))
    subject.event("started", "", count=2)
    begun = time.monotonic()
    subject.ask("stop")
    seconds = time.monotonic() - begun
    drained = subject.event("interrupted", obedient).at - begun
    expect(drained > 24.9, f"the worker interrupted its handlers after {drained:.1f} s")
    expect_timely(drained < 26, f"the worker interrupted its handlers after {drained:.1f} s")
    expect_timely(seconds < 29, f"the worker stopped after {seconds:.1f} s, which leaves its process no time to exit")
    found = run.server.task(task)
    expect_equal((found["state"], found.get("attempts", 0)), ("READY", 0), "state and attempts of the returned task")
    subject.kill()


@scenario
def stop_counted(run: Run) -> None:
    """Counts the attempts that a stop interrupts, if the worker has the option for that."""
    subject = run.subject()
    subject.ask("work", queues=[run.queue], slots=4, leaseMs=LEASE_MS, countInterrupted=True)
    last_attempts = [subject.create(run.queue, payload, maxAttempts=1) for payload in (HANGS, sleeps(ENDLESS_MS))]
    retried = subject.create(run.queue, HANGS, maxAttempts=2)
    subject.event("started", "", count=3)
    subject.ask("stop", graceMs=0)
    for task in last_attempts:
        expect_equal(run.server.task(task)["state"], "DEAD", "state after an interrupted last attempt")
    expect_equal(run.server.wait_state(retried, "READY").get("attempts"), 1, "attempts of the task that is retried")
    subject.kill()


@scenario
def worker_killed(run: Run) -> None:
    """Finishes the task of a worker that was killed."""
    first, second = run.subject(), run.subject()
    task = first.create(run.queue, sleeps(ENDLESS_MS), maxAttempts=MANY_ATTEMPTS)
    work(first, run.queue, lease_ms=SHORT_LEASE_MS)
    first.event("started", task)
    first.kill()
    attempts = run.server.wait_state(task, "READY")["attempts"]
    expect_timely(attempts == 1, f"the killed worker has used {attempts} attempts")
    run.server.patch(f"/v1/codeq/tasks/{task}", {"payload": returns({"survived": True})})
    work(second, run.queue)
    expect_equal(second.result(task).get("result"), {"survived": True}, "result")
    expect_equal(second.event("started", task).members.get("attempt"), attempts + 1, "attempt")

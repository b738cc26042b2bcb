"""What the server knows of a worker's process, and how an operator drains it."""

import re
import socket
import urllib.parse

from harness import Json, Run, expect, expect_equal, until

from .catalog import scenario
from .steps import ENDLESS_MS, returns, sleeps, times_out, work


def processes(run: Run, count: int) -> list[Json]:
    """Waits until the server lists `count` processes for the queue of the scenario, and returns them."""

    def listed() -> list[Json]:
        workers = run.server.get(f"/v1/codeq/workers?command={run.queue}")["workers"]
        found = [each for worker in workers for each in worker.get("instances", []) if run.queue in each["commands"]]
        return found if len(found) == count else []

    return list(until(listed, f"the server lists {count} processes"))


@scenario
def identity(run: Run) -> None:
    """Names its process, host, version and slots, so that two processes with one token count as two consumers."""
    run.server.patch(f"/v1/codeq/admin/topics/{run.queue}", {"maxConsumers": 1})
    first, second = run.subject(), run.subject()
    work(first, run.queue, slots=1)
    first.event("started", first.create(run.queue, sleeps(ENDLESS_MS)))
    work(second, run.queue, slots=3)
    task = second.create(run.queue, returns({}))
    times_out(second, task, 1_000)
    found = processes(run, 2)
    for process in found:
        expect(re.fullmatch(r".+:\d+", process["instance"]), f"the instance is not HOST:PID: {process}")
        expect(re.search(r"codeq.*/\d+\.\d+\.\d+", process.get("agent", "")), f"the agent lacks SDK and version: {process}")
        expect_equal(process.get("host"), re.sub(r"[^A-Za-z0-9._-]", "-", socket.gethostname()), "host")
        expect_equal(process.get("canDrain"), True, "canDrain")
    expect_equal({process.get("slots") for process in found}, {1, 3}, "slots")


@scenario
def drain(run: Run) -> None:
    """Finishes its running task when an operator drains it, claims no further one, and ends without an error."""
    subject = run.subject()
    work(subject, run.queue, slots=2)
    running = subject.create(run.queue, sleeps(1_500), maxAttempts=1)
    subject.event("started", running)
    (process,) = processes(run, 1)
    run.server.post(f"/v1/codeq/workers/{urllib.parse.quote(process['instance'], safe='')}/drain", {})
    waiting = subject.create(run.queue, returns({}))
    until(lambda: subject.events("drained") or subject.events("ended"), "the worker ends by itself")
    expect_equal(subject.events("ended") + subject.events("interrupted"), [], "errors of the worker and interruptions")
    for task, expected in [(running, ("COMPLETED", 1)), (waiting, ("READY", 0))]:
        found = run.server.task(task)
        expect_equal((found["state"], found.get("attempts", 0)), expected, "state and attempts when the worker has ended")

"""What handlers get, and how many of them run."""

from datetime import datetime

from harness import (
    Run,
    expect,
    expect_equal,
    request,
    until,
)

from .catalog import scenario
from .steps import ENDLESS_MS, LEASE_MS, completed, returns, sleeps, work

DESCRIBE = {"act": "describe"}


@scenario
def dependencies(run: Run) -> None:
    """Tells a handler its batch and the results of the tasks on which its task depends."""
    tasks = [
        {"name": "first", "command": run.queue, "payload": returns({"number": 1})},
        {"name": "second", "command": run.queue, "payload": returns({"number": 2})},
        {"name": "last", "command": run.queue, "payload": DESCRIBE, "dependsOn": ["first", "second"]},
    ]
    batch = run.server.post("/v1/codeq/batches", {"tasks": tasks})
    subject = run.subject()
    work(subject, run.queue)
    seen = completed(subject, subject.event("started", "", count=3).task)
    expect_equal(seen.get("dependsOn"), {"first": {"number": 1}, "second": {"number": 2}}, "dependsOn")
    expect_equal(seen.get("batchId"), batch["batchId"], "batchId")


@scenario
def kept_results(run: Run) -> None:
    """Passes the result of a dependency to a handler after the retention of its task has ended."""
    server, later = run.server, f"{run.queue}.later"
    server.patch(f"/v1/codeq/admin/topics/{run.queue}", {"retention": {"completedSeconds": 1}})
    tasks = [
        {"name": "first", "command": run.queue, "payload": returns({"number": 1})},
        {"command": later, "payload": DESCRIBE, "dependsOn": ["first"]},
    ]
    batch = server.post(
        "/v1/codeq/batches", {"tasks": tasks, "callbacks": {"succeeded": {"command": f"{run.queue}.end", "payload": 0}}}
    )
    subject = run.subject()
    work(subject, run.queue)
    first = subject.event("started", "").task
    until(lambda: request(server.url, "GET", f"/v1/codeq/tasks/{first}")[0] == 404, "the first task is deleted")
    subject.ask("stop", graceMs=ENDLESS_MS)
    work(subject, later)
    seen = completed(subject, subject.event("started", "", count=2).task)
    expect_equal(seen.get("dependsOn"), {"first": {"number": 1}}, "dependsOn")
    route = f"/v1/codeq/batches/{batch['batchId']}"
    until(lambda: server.get(route)["state"] == "SUCCEEDED", "the batch has succeeded")
    expect_equal(server.get(f"{route}/results")["results"][0].get("result"), {"number": 1}, "the result for the callback")


@scenario
def trace(run: Run) -> None:
    """Passes the trace of the producer to the handler, and to no other one."""
    parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    subject = run.subject()
    traced, plain = subject.create(run.queue, DESCRIBE, traceParent=parent), subject.create(run.queue, DESCRIBE)
    work(subject, run.queue, slots=1)
    expect_equal(completed(subject, traced).get("traceParent"), parent, "traceParent")
    known = {name: value for name, value in completed(subject, plain).items() if value}
    expect_equal(known, {}, "what a handler knows of a task without trace, batch and schedule")


@scenario
def schedule(run: Run) -> None:
    """Sets a schedule whose payload is null, and tells the handler the time for which a task was scheduled."""
    subject = run.subject()
    subject.ask("schedule", queue=run.queue, name="tick", intervalMs=1_000, payload=None)
    task = until(lambda: run.server.tasks(run.queue), "the schedule creates a task")[0]
    expect_equal(request(run.server.url, "DELETE", f"/v1/codeq/schedules/{run.queue}/tick")[0], 204, "status of the deletion")
    work(subject, run.queue)
    seen = completed(subject, task["id"])
    due = datetime.fromisoformat(task["scheduledFor"][:19] + "+00:00").timestamp()
    expect_equal((seen.get("scheduledForMs") or 0) // 1000, due, "second for which the task was scheduled")


@scenario
def many_tasks(run: Run) -> None:
    """Passes many tasks to one call of a handler, and reports an outcome for each."""
    payloads = [returns({"number": number}) for number in range(12)]
    payloads[3] = {"act": "fail", "error": "not this one"}
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=payloads)["tasks"]
    subject.ask("work", queues=[run.queue], slots=5, leaseMs=LEASE_MS, many=5)
    failed = subject.result(tasks[3])
    expect(failed.get("state") == "FAILED" and "not this one" in failed["error"], f"expected the failure, found {failed}")
    for number, task in enumerate(tasks):
        if number != 3:
            expect_equal(completed(subject, task), {"number": number}, "result")
    calls = [event.members["tasks"] for event in subject.events("called")]
    expect_equal(sorted(task for call in calls for task in call), sorted(tasks), "tasks of all calls")
    sizes = [len(call) for call in calls]
    expect(1 < max(sizes) <= 5, f"expected calls with 2 to 5 tasks, found {sizes}")


@scenario
def slots(run: Run) -> None:
    """Works on as many tasks at once as it has slots, and not on more."""
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=[sleeps(400)] * 10)["tasks"]
    work(subject, run.queue, slots=4)
    for task in tasks:
        expect_equal(subject.result(task).get("state"), "COMPLETED", "state")
    until(lambda: len(subject.events("finished")) == 10, "all handlers have finished")
    # These fill the slots however slowly the worker claims.
    subject.ask("createMany", queue=run.queue, payloads=[sleeps(ENDLESS_MS)] * 5)
    subject.event("started", "", count=14)
    subject.kill()
    running = most = 0
    for event in subject.events():
        running += {"started": 1, "finished": -1}.get(event.name, 0)
        most = max(most, running)
    expect_equal(most, 4, "largest number of running handlers")


@scenario
def many_queues(run: Run) -> None:
    """Works on more queues than one claim may name."""
    subject = run.subject()
    queues = [f"{run.queue}.{number:03}" for number in range(250)]
    subject.ask("work", queues=queues, slots=2, leaseMs=LEASE_MS)
    for queue in (queues[249], queues[0], queues[150]):
        expect_equal(subject.result(subject.create(queue, returns({}))).get("state"), "COMPLETED", f"state in {queue}")

"""Debounced tasks, and tasks that combine the results of others."""

import json

from harness import PASS, Json, Run, Server, expect, expect_equal, request

from .catalog import scenario
from .steps import LEASE_MS, completed, returns, work

FAILS = {"act": "fail", "error": "this part fails"}


def claim(server: Server, queue: str) -> Json:
    """Claims the ready task of a queue for the runner."""
    return server.post("/v1/codeq/tasks/claim", {"commands": [queue], "leaseSeconds": LEASE_MS // 1000})


def complete(server: Server, task: Json) -> None:
    """Completes a task that the runner has claimed."""
    server.post(f"/v1/codeq/tasks/{task['id']}/result", {"leaseToken": task["leaseToken"], "status": "COMPLETED", "result": {}})


@scenario
def debounce(run: Run) -> None:
    """Creates debounced tasks: only the last change runs, and only after the running task."""
    subject = run.subject()

    def change(version: int) -> str:
        return subject.create(run.queue, returns({"version": version}), key="document", keyMode="debounce")

    change(1)
    running = claim(run.server, run.queue)
    work(subject, run.queue)
    replaced, last = change(2), change(3)
    # The worker would claim the older tasks before this one, if they were available.
    unrelated = subject.create(run.queue, returns({}))
    completed(subject, unrelated)
    expect_equal(run.server.task(last).get("attempts", 0), 0, "attempts of the last change while the first one runs")
    complete(run.server, running)
    expect_equal(completed(subject, last), {"version": 3}, "result of the last change")
    expect_equal(run.server.task(replaced)["state"], "CANCELLED", "state of the replaced change")
    expect_equal([event.task for event in subject.events("started")], [unrelated, last], "tasks that have started")


@scenario
def debounce_late_copy(run: Run) -> None:
    """Keeps the last debounced change when a proxy delivers an earlier request again."""
    proxy = run.proxy(run.server, lambda _: PASS)
    subject = run.subject(proxy.url)
    tasks = {subject.create(run.queue, returns({"version": 1}), key="document", keyMode="debounce")}
    recorded = next(call for call in proxy.calls if call.is_create())

    def deliver_copy(after: str) -> None:
        # The server answers with the first task, or refuses the copy if the subject has settled its sequence.
        request(run.server.url, "POST", recorded.path, json.loads(recorded.body))
        expect_equal({task["id"] for task in run.server.tasks(run.queue)}, tasks, f"tasks after {after} and a late copy")

    change = {"command": run.queue, "payload": returns({"version": 2}), "idempotencyKey": "document", "idempotencyMode": "debounce"}
    tasks.add(run.server.post("/v1/codeq/tasks", change)["id"])
    deliver_copy("the change of another producer")
    tasks.add(last := subject.create(run.queue, returns({"version": 3}), key="document", keyMode="debounce"))
    deliver_copy("the next change of the subject")
    work(subject, run.queue)
    expect_equal(completed(subject, last), {"version": 3}, "result of the last change")
    expect_equal([event.task for event in subject.events("started")], [last], "tasks that have started")


@scenario
def fan_in(run: Run) -> None:
    """Selects the results of a batch by queue, and shows the queue, the parent and the failure of each part."""
    planning, parts, extras = (f"{run.queue}.{name}" for name in ("plan", "part", "extra"))
    run.server.post("/v1/codeq/batches", {"tasks": [{"command": planning, "payload": {}}]})
    planner = claim(run.server, planning)
    children = [
        {"command": parts, "payload": returns({"amount": 10})},
        {"command": run.queue, "payload": returns({"amount": 1_000})},
        {"command": parts, "payload": FAILS},
        {"command": extras, "payload": returns({"amount": 5})},
        {"command": run.queue, "payload": {"act": "collect", "queues": [parts, extras]}, "dependsOnAll": True, "ifFailed": "run"},
    ]
    body = {"leaseToken": planner["leaseToken"], "key": "plan", "tasks": children}
    run.server.post(f"/v1/codeq/tasks/{planner['id']}/children", body)
    complete(run.server, planner)
    subject = run.subject()
    subject.ask("work", queues=[run.queue, parts, extras], slots=4, leaseMs=LEASE_MS)
    rows = completed(subject, subject.event("started", "", count=len(children)).task).get("rows", [])
    found = [tuple(row.get(name) for name in ("queue", "parent", "state", "value")) for row in rows]
    expected = [(parts, 0, "COMPLETED", {"amount": 10}), (parts, 0, "FAILED", None), (extras, 0, "COMPLETED", {"amount": 5})]
    expect_equal(found, expected, "queue, parent, state and value of the rows")
    expect(FAILS["error"] in (rows[1].get("error") or ""), f"the accessor does not fail with the error of the part: {rows[1]}")


@scenario
def failed_input(run: Run) -> None:
    """Has an accessor that fails for a dependency that has failed, is dead, was cancelled or was skipped."""
    unserved = f"{run.queue}.unserved"
    inputs: list[Json] = [
        {"name": "completed", "command": run.queue, "payload": returns({"amount": 10})},
        {"name": "failed", "command": run.queue, "payload": FAILS},
        {"name": "dead", "command": run.queue, "payload": {**FAILS, "act": "retry"}, "maxAttempts": 1},
        {"name": "cancelled", "command": unserved, "payload": {}, "dependsOn": ["failed"], "ifFailed": "cancel"},
        {"name": "skipped", "command": unserved, "payload": {}, "dependsOn": ["completed"]},
    ]
    last = {"command": run.queue, "payload": {"act": "inputs"}, "dependsOn": [each["name"] for each in inputs], "ifFailed": "run"}
    batch = run.server.post("/v1/codeq/batches", {"tasks": [*inputs, last]})
    run.server.post(f"/v1/codeq/batches/{batch['batchId']}/skip", {"task": "skipped"})
    subject = run.subject()
    work(subject, run.queue)
    seen = completed(subject, subject.event("started", "", count=4).task)
    expect_equal(seen.get("completed", {}).get("value"), {"amount": 10}, "value of the completed dependency")
    for name in ("failed", "dead", "cancelled", "skipped"):
        expect(name in (seen.get(name, {}).get("error") or ""), f"the accessor does not fail with the name {name!r}: {seen}")

"""Applications that are replaced while they run, and their versions side by side."""

import json
import time

from harness import (
    PASS,
    Answer,
    Balancer,
    Call,
    HAProxy,
    Json,
    Nginx,
    Run,
    Subject,
    Treatment,
    expect,
    expect_equal,
    request,
    until,
)

from .catalog import balanced_scenario, scenario
from .steps import ENDLESS_MS, LEASE_MS, completed, completed_once, returns, sleeps, work

IDLE = 6.5
"""Time in seconds without a task, after which a worker that makes its claims longer has done so."""
HOUR_MS = 3_600_000


@balanced_scenario
def rolling(run: Run, kind: type[Balancer]) -> None:
    """Leaves no claim behind when a busy worker and an idle one are replaced."""
    url = run.balancer(kind, run.server).url
    first, second = run.subject(url), run.subject(url)
    work(first, run.queue)
    tasks = second.ask("createMany", queue=run.queue, payloads=[sleeps(100)] * 30)["tasks"]
    first.event("started", "")
    work(second, run.queue)
    first.ask("stop", graceMs=ENDLESS_MS)
    tasks.append(second.create(run.queue, returns({}), maxAttempts=1))
    completed_once(run.server, run.queue, tasks)

    time.sleep(IDLE)
    second.ask("stop", graceMs=ENDLESS_MS)
    second.kill()
    tasks.append(first.create(run.queue, returns({}), maxAttempts=1))
    expect_equal(run.server.get(f"/v1/codeq/queues/{run.queue}")["waiters"], 0, "claims of stopped workers")
    expect_equal(run.server.task(tasks[-1])["state"], "READY", "state of a task while no worker runs")
    work(first, run.queue)
    completed_once(run.server, run.queue, tasks)
    first.event("started", tasks[-1])
    expect_equal(sorted(event.task for event in first.events("started") + second.events("started")), sorted(tasks), "handled tasks")


@scenario
def short_claims(run: Run) -> None:
    """Lets no claim wait for more than 2 s, so that the claims of a killed worker end soon."""
    proxy = run.proxy(run.server, lambda _: PASS)
    work(run.subject(proxy.url), run.queue)

    def waits() -> list[float]:
        return [json.loads(call.body).get("waitSeconds") or 0 for call in proxy.calls if "/claim" in call.path]

    until(lambda: sum(waits()) > IDLE, "the worker waits for tasks")
    expect(max(waits()) <= 2, f"the claims wait for {waits()} s")


@scenario
def handler_versions(run: Run) -> None:
    """Drops no argument between two versions of a handler, of which one has a further optional argument."""
    subjects = {1: run.subject(run.balancer(HAProxy, run.server).url), 2: run.subject(run.balancer(Nginx, run.server).url)}
    calls: list[tuple[int, Json]] = [
        (1, {"dry": True, "days": 30}),
        (2, {"dry": True, "days": 60, "notify": False}),
        (2, {"dry": True, "days": 90, "notify": True}),
    ]
    for version, worker in subjects.items():
        queue = f"{run.queue}.{version}"
        tasks = [subjects[sender].ask("createTyped", queue=queue, version=sender, **given)["task"] for sender, given in calls]
        worker.ask("work", queues=[queue], slots=2, leaseMs=LEASE_MS, version=version)
        for task, (sender, given) in zip(tasks, calls, strict=True):
            expected = {"dry": given["dry"], "days": given["days"]} if version == 1 else {"notify": False} | given
            expect_equal(completed(worker, task), expected, f"arguments of version {sender} at version {version}")
        completed_once(run.server, queue, tasks)


@scenario
def schedule_versions(run: Run) -> None:
    """Replaces the schedules of an older version, keeps them when that version restarts, and follows a rollback."""
    server = run.test_server()
    superseded: list[Call] = []

    def treat(call: Call) -> Treatment:
        if "/schedule-owners/" not in call.path:
            return PASS
        status, answer = request(server.url, call.method, call.path, json.loads(call.body))
        if answer.get("inEffect") is False:
            superseded.append(call)
        # The runner cannot advance the clock of the subject.
        body = json.dumps(answer | {"renewAfterSeconds": 1}).encode()
        return Treatment(answer=Answer(status, {"Content-Type": "application/json"}, body))

    def stored() -> Json:
        return {each["name"]: each["task"]["payload"] for each in server.get("/v1/codeq/schedules")["schedules"]}

    before = {"kept": returns("kept 1"), "removed": returns("removed")}
    after = {"kept": returns("kept 2"), "added": returns("added")}
    proxy = run.proxy(server, treat)
    old, new = run.subject(proxy.url), run.subject(proxy.url)
    declare(old, run.queue, before)
    until(lambda: stored() == before, "the first version sets its schedules")
    declare(new, run.queue, after)
    until(lambda: stored() == after, "the second version replaces the schedules")

    old.ask("stop", graceMs=ENDLESS_MS)
    superseded.clear()
    declare(old, run.queue, before)
    until(lambda: len(superseded) >= 2, "the restarted first version repeats its declaration")
    expect_equal(stored(), after, "schedules after a restart of the first version")

    new.ask("stop", graceMs=ENDLESS_MS)
    # This also outlasts a declaration that the stop has left under way.
    superseded.clear()
    until(lambda: len(superseded) >= 2, "the first version repeats its declaration")
    server.advance(150_000)
    until(lambda: stored() == before, "the first version restores its schedules")

    old.ask("stop", graceMs=ENDLESS_MS)
    earlier = {task["id"] for task in server.tasks(run.queue)}
    server.advance(HOUR_MS)
    runs = [server.task(task["id"]) for task in server.tasks(run.queue) if task["id"] not in earlier]
    last = max((task["scheduledFor"] for task in runs), default=None)
    values = sorted(task["payload"]["value"] for task in runs if task["scheduledFor"] == last)
    expect_equal(values, ["kept 1", "removed"], "tasks of the next hour")
    work(old, run.queue)
    for task in runs:
        expect_equal(server.wait_state(task["id"], "COMPLETED")["attempts"], 1, "attempts")


def declare(subject: Subject, queue: str, payloads: Json) -> None:
    """Starts a worker that declares an hourly schedule for each name in `payloads`."""
    schedules = [{"queue": queue, "name": name, "intervalMs": HOUR_MS, "payload": payload} for name, payload in payloads.items()]
    subject.ask("work", queues=[queue], slots=2, leaseMs=LEASE_MS, owner="shop", schedules=schedules)

"""The conformance scenarios, in the order in which the runner plays them.

Each function is one scenario. The first line of its docstring says what the SDK does; the runner prints it.
"""

from __future__ import annotations

import itertools
import re
import time
from collections import Counter
from collections.abc import Callable

from harness import (
    LOOPBACK,
    PASS,
    Call,
    Event,
    Failure,
    Run,
    Server,
    Subject,
    Treatment,
    expect,
    expect_equal,
    free_ports,
    problem,
    request,
    until,
)

Scenario = Callable[[Run], None]

SCENARIOS: dict[str, Scenario] = {}
"""The scenarios by name."""

LEASE_MS = 10_000
"""Length of the leases in scenarios that are not about leases."""


def scenario(function: Scenario) -> Scenario:
    """Adds a scenario under the name of its function."""
    SCENARIOS[function.__name__] = function
    return function


def work(subject: Subject, queue: str, slots: int = 4, lease_ms: int = LEASE_MS) -> None:
    """Starts the worker of a subject for one queue."""
    subject.ask("work", queues=[queue], slots=slots, leaseMs=lease_ms)


def returns(value: object) -> dict[str, object]:
    """Returns a payload whose handler returns `value`."""
    return {"act": "return", "value": value}


def sleeps(milliseconds: int, value: object = None) -> dict[str, object]:
    """Returns a payload whose handler sleeps and then returns `value`, or an empty object."""
    return {"act": "sleep", "ms": milliseconds, "value": value or {}}


# Producers


@scenario
def create(run: Run) -> None:
    """Creates a task with all options, and one task per idempotency key."""
    subject = run.subject()
    payload = {"text": "grüße ✓ \u0000", "number": 1.5, "list": [None, True, {"deep": []}]}
    task = subject.create(run.queue, payload, priority=7, delayMs=60_000, maxAttempts=3, key="one")
    expect_equal(subject.create(run.queue, payload, priority=7, delayMs=60_000, maxAttempts=3, key="one"), task, "repeated key")
    found = run.server.task(task)
    expect_equal(found["payload"], payload, "payload")
    expect_equal([found[name] for name in ("command", "priority", "maxAttempts", "state")], [run.queue, 7, 3, "DELAYED"], "task")
    other = subject.create(run.queue, payload)
    expect(other != subject.create(run.queue, payload), "two creates without a key returned the same task")


@scenario
def session(run: Run) -> None:
    """Numbers tasks without a key in one session, and tells the server which ones it may forget."""
    proxy = run.proxy(run.server, lambda _: PASS)
    subject = run.subject(proxy.url)
    subject.create(run.queue, {})
    subject.ask("createMany", queue=run.queue, payloads=[{}, {}])
    subject.create(run.queue, {})
    keys = [key for call in proxy.calls for key in re.findall(rb"codeq-session:([0-9a-f]{32}):(\d+):(\d+)", call.body)]
    expect_equal(len({name for name, _, _ in keys}), 1, "number of sessions")
    expect_equal(
        [(int(sequence), int(floor)) for _, sequence, floor in keys], [(1, 1), (2, 2), (3, 2), (4, 4)], "sequences and floors"
    )


@scenario
def create_many(run: Run) -> None:
    """Creates more tasks than fit in one request, and reports the one that the server refuses."""
    subject = run.subject()
    payloads: list[object] = [returns({"number": number}) for number in range(250)]
    payloads[120] = "x" * (2 << 20)
    tasks = subject.ask("createMany", queue=run.queue, payloads=payloads)["tasks"]
    expect_equal([place for place, task in enumerate(tasks) if task is None], [120], "refused payloads")
    expect_equal(len(set(tasks)), 250, "number of different ids")
    found = {task["id"]: task for task in run.server.tasks(run.queue)}
    expect_equal(len(found), 249, "number of tasks")
    for number in (0, 119, 121, 249):
        expect_equal(run.server.task(tasks[number])["payload"], payloads[number], f"payload {number}")


@scenario
def wait(run: Run) -> None:
    """Waits for a result, and gives up after the timeout."""
    subject = run.subject()
    task = subject.create(run.queue, returns({"sum": 3}))
    begun = time.monotonic()
    expect_equal(subject.result(task, 500).get("state"), None, "state after the timeout")
    expect(0.3 < time.monotonic() - begun < 10, "the timeout of 500 ms was not respected")
    waiting = subject.send("await", task=task, timeoutMs=50_000)
    work(subject, run.queue)
    reply = subject.reply(waiting)
    expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"sum": 3}), "result")


@scenario
def refusals(run: Run) -> None:
    """Reports the server's stable code for bad input, and that it had no effect."""
    subject = run.subject()
    commands: list[tuple[str, dict[str, object], str]] = [
        ("create", {"queue": "no spaces", "payload": {}}, "invalid_command"),
        ("create", {"queue": run.queue, "payload": "x" * (2 << 20)}, "payload_too_large"),
        ("await", {"task": "unknown", "timeoutMs": 100}, "task_not_found"),
        ("cancel", {"task": "unknown"}, "task_not_found"),
    ]
    for command, members, code in commands:
        reply = subject.reply(subject.send(command, **members))
        expect_equal((reply.get("code"), reply.get("definite")), (code, True), f"{command} {str(members)[:60]}")
    subject.create(run.queue, {}, key="used")
    reply = subject.reply(subject.send("create", queue=run.queue, payload={"other": 1}, key="used"))
    expect_equal(reply.get("code"), "idempotency_conflict", "another payload under the same key")


@scenario
def token(run: Run) -> None:
    """Sends the token, and reports that the server does not accept a wrong one."""
    common = {"token": "secret", "subject": "conformance", "raw": {"tenantId": "conformance"}}
    scopes = ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"]
    producer = run.file("producer.json", common)
    worker = run.file("worker.json", {**common, "scopes": scopes, "eventTypes": ["*"]})
    settings = ["--auth-producer-provider", "static", "--auth-producer-config-file", producer]
    server = run.own_server(*settings, "--auth-worker-provider", "static", "--auth-worker-config-file", worker)
    subject = run.subject(server.url, "secret")
    work(subject, run.queue)
    expect_equal(subject.result(subject.create(run.queue, returns({"known": True}))).get("result"), {"known": True}, "result")
    for given, code in [("wrong", "invalid_credentials"), ("", "missing_credentials")]:
        stranger = run.subject(server.url, given)
        reply = stranger.reply(stranger.send("create", queue=run.queue, payload={}))
        expect_equal((reply.get("code"), reply.get("definite")), (code, True), f"reply with the token {given!r}")


# Workers


@scenario
def outcomes(run: Run) -> None:
    """Reports what a handler returns, and each way to fail."""
    subject = run.subject()
    work(subject, run.queue, slots=8)
    completed = subject.create(run.queue, returns({"answer": [42, "ü"]}))
    failed = subject.create(run.queue, {"act": "fail", "error": "no such user"})
    dead = subject.create(run.queue, {"act": "retry", "error": "try later"}, maxAttempts=1)
    thrown = subject.create(run.queue, {"act": "throw", "error": "out of paper"}, maxAttempts=1)
    slept = subject.create(run.queue, sleeps(50, {"slept": True}))
    delayed = subject.create(run.queue, {"act": "retry", "error": "in an hour", "afterMs": 700}, maxAttempts=2)

    reply = subject.result(completed)
    expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"answer": [42, "ü"]}), "return")
    expect_equal(subject.result(slept).get("result"), {"slept": True}, "sleep")
    for task, state, error in [
        (failed, "FAILED", "no such user"),
        (dead, "DEAD", "try later"),
        (thrown, "DEAD", "out of paper"),
        (delayed, "DEAD", "in an hour"),
    ]:
        reply = subject.result(task)
        expect_equal(reply.get("state"), state, f"state of the task that fails with {error!r}")
        expect(error in str(reply.get("error")), f"expected the error {error!r}, found {reply}")
    expect_equal(len(subject.events("started", failed)), 1, "attempts of the task that failed permanently")
    first, second = subject.events("started", delayed)
    expect(0.6 < second.at - first.at < 5, f"the retry after 700 ms came after {second.at - first.at:.1f} s")


@scenario
def release(run: Run) -> None:
    """Returns a task without counting the attempt, and does not claim it again in a busy loop."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, {"act": "release"}, maxAttempts=1)
    subject.event("started", task, count=3)
    expect_equal({event.members.get("attempt") for event in subject.events("started", task)}, {1}, "attempts")
    before = len(subject.events("started", task))
    time.sleep(1)
    expect(len(subject.events("started", task)) - before < 50, "the worker claims the released task in a busy loop")
    subject.ask("cancel", task=task)
    expect_equal(subject.result(task).get("state"), "CANCELLED", "state")


@scenario
def dead_letter(run: Run) -> None:
    """Retries a task until its attempts are used up."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, {"act": "throw", "error": "broken"}, maxAttempts=3)
    expect_equal(subject.result(task).get("state"), "DEAD", "state")
    expect_equal([event.members.get("attempt") for event in subject.events("started", task)], [1, 2, 3], "attempts")


@scenario
def slots(run: Run) -> None:
    """Works on as many tasks at once as it has slots, and not on more."""
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=[sleeps(400)] * 10)["tasks"]
    work(subject, run.queue, slots=4)
    for task in tasks:
        expect_equal(subject.result(task).get("state"), "COMPLETED", "state")
    until(lambda: len(subject.events("finished")) == 10, "all handlers have finished")
    running = most = 0
    for event in subject.events():
        running += {"started": 1, "finished": -1}.get(event.name, 0)
        most = max(most, running)
    expect_equal(most, 4, "largest number of running handlers")


@scenario
def heartbeats(run: Run) -> None:
    """Keeps tasks that take longer than the lease."""
    subject = run.subject()
    tasks = [subject.create(run.queue, sleeps(4_000, {"kept": number})) for number in range(5)]
    work(subject, run.queue, slots=5, lease_ms=1_000)
    for number, task in enumerate(tasks):
        expect_equal(subject.result(task).get("result"), {"kept": number}, "result")
        expect_equal(len(subject.events("started", task)), 1, "attempts")
    expect_equal(subject.events("interrupted"), [], "interrupted handlers")


@scenario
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
    work(subject, run.queue, lease_ms=1_500)
    task = subject.create(run.queue, sleeps(30_000))
    subject.event("started", task)
    run.server.post(f"/v1/codeq/tasks/{task}/cancel", {"force": True})
    expect_equal(subject.event("interrupted", task, longest=15).members.get("reason"), "lease_lost", "reason")
    next_one = subject.create(run.queue, returns({"next": 1}))
    expect_equal(subject.result(next_one).get("state"), "COMPLETED", "the next task")


@scenario
def cancel(run: Run) -> None:
    """Cancels a waiting task at once, and interrupts the handler of a running one."""
    subject = run.subject()
    waiting = subject.create(run.queue, sleeps(30_000), delayMs=60_000)
    expect_equal(subject.ask("cancel", task=waiting).get("state"), "CANCELLED", "state of the waiting task")
    work(subject, run.queue, lease_ms=1_500)
    running = subject.create(run.queue, sleeps(30_000))
    subject.event("started", running)
    expect_equal(subject.ask("cancel", task=running).get("state"), "LEASED", "state of the running task")
    expect_equal(subject.event("interrupted", running, longest=15).members.get("reason"), "cancelled", "reason")
    expect_equal(subject.result(running).get("state"), "CANCELLED", "state after the interruption")


@scenario
def stop(run: Run) -> None:
    """Finishes running tasks when the worker stops, and claims no more."""
    subject = run.subject()
    work(subject, run.queue, slots=2)
    tasks = [subject.create(run.queue, sleeps(1_500, {"number": number})) for number in range(5)]
    until(lambda: len(subject.events("started")) == 2, "two tasks have started")
    subject.ask("stop", graceMs=30_000)
    started = {event.task for event in subject.events("started")}
    expect_equal(len(started), 2, "started tasks")
    for task in tasks:
        expected = "COMPLETED" if task in started else "READY"
        expect_equal(run.server.task(task)["state"], expected, "state when the worker has stopped")


@scenario
def stop_busy(run: Run) -> None:
    """Strands no task and costs no attempt in 200 stops of a busy worker."""
    subject = run.subject()
    for turn in range(200):
        work(subject, run.queue, slots=8, lease_ms=600_000)
        run.server.post(
            "/v1/codeq/tasks/batch", {"tasks": [{"command": run.queue, "payload": {"act": "nothing"}, "maxAttempts": 1}] * 20}
        )
        time.sleep(turn % 10 / 2000)
        subject.ask("stop", graceMs=30_000)
    until(lambda: not any(task["state"] == "LEASED" for task in run.server.tasks(run.queue)), "no task is leased", longest=10)
    found = {(task["state"], task.get("attempts", 0)) for task in run.server.tasks(run.queue)}
    expect(found <= {("COMPLETED", 1), ("READY", 0)}, f"states and attempts: {found}")


@scenario
def many_queues(run: Run) -> None:
    """Works on more queues than one claim may name."""
    subject = run.subject()
    queues = [f"{run.queue}.{number:03}" for number in range(250)]
    subject.ask("work", queues=queues, slots=2, leaseMs=LEASE_MS)
    for queue in (queues[249], queues[0], queues[150]):
        expect_equal(subject.result(subject.create(queue, returns({}))).get("state"), "COMPLETED", f"state in {queue}")


@scenario
def short_lease(run: Run) -> None:
    """Extends a lease in time if the server grants a shorter one than the worker has asked for."""
    server = run.own_server("--queue-lease-max", "2s", "--queue-lease-default", "2s")
    subject = run.subject(server.url)
    work(subject, run.queue, lease_ms=60_000)
    task = subject.create(run.queue, sleeps(5_000), maxAttempts=1)
    expect_equal(subject.result(task).get("state"), "COMPLETED", "state")


@scenario
def identity(run: Run) -> None:
    """Names its process, so that two processes with one token count as two consumers."""
    status, answer = request(run.server.url, "PATCH", f"/v1/codeq/admin/topics/{run.queue}", {"maxConsumers": 1})
    expect(status < 300, f"the policy is refused: {answer}")
    first, second = run.subject(), run.subject()
    work(first, run.queue, slots=1)
    first.event("started", first.create(run.queue, sleeps(60_000)))
    work(second, run.queue, slots=1)
    task = second.create(run.queue, returns({}))
    expect_equal(second.result(task, 1_000).get("state"), None, "state of a task for a second consumer")


@scenario
def stop_late(run: Run) -> None:
    """Interrupts handlers that take longer than the grace period, and returns their tasks."""
    subject = run.subject()
    work(subject, run.queue, lease_ms=60_000)
    task = subject.create(run.queue, sleeps(60_000))
    subject.event("started", task)
    begun = time.monotonic()
    subject.ask("stop", graceMs=300)
    expect(time.monotonic() - begun < 20, "the worker stopped late")
    expect_equal(subject.event("interrupted", task, longest=5).members.get("reason"), "stopping", "reason")
    found = run.server.task(task)
    expect_equal((found["state"], found.get("attempts", 0)), ("READY", 0), "state and attempts of the returned task")


@scenario
def worker_killed(run: Run) -> None:
    """Finishes the task of a worker that was killed."""
    first, second = run.subject(), run.subject()
    task = first.create(run.queue, sleeps(3_000, {"survived": True}))
    work(first, run.queue, lease_ms=2_000)
    first.event("started", task)
    first.kill()
    work(second, run.queue, lease_ms=2_000)
    expect_equal(second.result(task).get("result"), {"survived": True}, "result")
    expect_equal(second.event("started", task).members.get("attempt"), 2, "attempt")


# Servers and networks that misbehave


@scenario
def create_repeated(run: Run) -> None:
    """Makes one task of a create whose first answer was lost."""
    lost = Counter[str]()

    def treat(call: Call) -> Treatment:
        path = call.path.partition("?")[0]
        lost[path] += call.is_create()
        return Treatment(is_answer_lost=call.is_create() and lost[path] == 1)

    subject = run.subject(run.proxy(run.server, treat).url)
    tasks = [subject.create(run.queue, {})]
    tasks += subject.ask("createMany", queue=run.queue, payloads=[{}, {}, {}])["tasks"]
    expect_equal({task["id"] for task in run.server.tasks(run.queue)}, set(tasks), "tasks")
    expect(max(lost.values()) > 1, "the subject did not create tasks through the proxy")


@scenario
def result_repeated(run: Run) -> None:
    """Works a task once if the answer to its result was lost."""
    lost: list[Call] = []

    def treat(call: Call) -> Treatment:
        if call.is_report() and not lost:
            lost.append(call)
            return Treatment(is_answer_lost=True)
        return PASS

    subject = run.subject(run.proxy(run.server, treat).url)
    work(subject, run.queue, lease_ms=1_000)
    task = subject.create(run.queue, returns({"once": True}))
    expect_equal(subject.result(task).get("result"), {"once": True}, "result")
    expect(lost, "the subject did not report a result through the proxy")
    subject.ask("stop", graceMs=10_000)
    expect_equal(len(subject.events("started", task)), 1, "attempts")


@scenario
def slow_server(run: Run) -> None:
    """Creates and works tasks while every answer takes a second."""
    proxy = run.proxy(run.server, lambda call: Treatment(delay=1))
    subject = run.subject(proxy.url)
    work(subject, run.queue, lease_ms=5_000)
    numbers = [subject.send("create", queue=run.queue, payload=returns({"number": number})) for number in range(5)]
    for number, sent in enumerate(numbers):
        reply = subject.reply(sent)
        expect("task" in reply, f"create failed: {reply}")
        expect_equal(subject.result(reply["task"]).get("result"), {"number": number}, "result")
    expect_equal(len(subject.events("started")), 5, "attempts")


@scenario
def no_space(run: Run) -> None:
    """Waits while the server has no space, and reports that if it takes too long."""
    seen: list[Call] = []

    def treat(call: Call) -> Treatment:
        if not call.is_create() or (b"later" in call.body and len(seen) >= 2):
            return PASS
        seen.append(call)
        return problem(507, "no_space", retry_after=1)

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    begun = time.monotonic()
    subject.create(run.queue, {"later": 1})
    expect(time.monotonic() - begun > 1.8, "the subject did not wait for the time that the server named")
    reply = subject.reply(subject.send("create", queue=run.queue, payload={}, timeoutMs=1_500))
    expect_equal((reply.get("code"), reply.get("definite")), ("no_space", True), "reply after the timeout")


@scenario
def overloaded(run: Run) -> None:
    """Repeats requests after the time that a busy server names."""
    refused = Counter[str]()

    def treat(call: Call) -> Treatment:
        path = call.path.partition("?")[0]
        refused[path] += 1
        return problem(503, "overloaded", retry_after=1) if refused[path] <= 2 else PASS

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    work(subject, run.queue)
    task = subject.create(run.queue, returns({"patient": True}))
    expect_equal(subject.result(task).get("result"), {"patient": True}, "result")
    creates = [call.at for call in proxy.calls if call.is_create()]
    gaps = [later - earlier for earlier, later in itertools.pairwise(creates)]
    expect(len(gaps) == 2 and min(gaps) > 0.9, f"expected pauses of a second between creates, found {gaps}")


@scenario
def endpoints(run: Run) -> None:
    """Uses another server if one does not answer, and says `unavailable` if none does."""
    dead = [f"http://{LOOPBACK}:{port}" for port in free_ports(2)]
    subject = run.subject(",".join([*dead, run.server.url]))
    work(subject, run.queue)
    begun = time.monotonic()
    task = subject.create(run.queue, returns({"found": True}))
    expect(time.monotonic() - begun < 5, "the subject found the running server late")
    expect_equal(subject.result(task).get("result"), {"found": True}, "result")
    lonely = run.subject(dead[0])
    reply = lonely.reply(lonely.send("create", queue=run.queue, payload={}, timeoutMs=1_000))
    expect_equal((reply.get("code"), reply.get("definite")), ("unavailable", True), "reply without a server")


@scenario
def restart(run: Run) -> None:
    """Continues after a restart of the server."""
    server = run.own_server()
    subject = run.subject(server.url)
    work(subject, run.queue, lease_ms=LEASE_MS)
    running = subject.create(run.queue, sleeps(3_000, {"kept": True}))
    subject.event("started", running)
    server.kill()
    sent = subject.send("create", queue=run.queue, payload=returns({"new": True}))
    time.sleep(0.5)
    server.start()
    created = subject.reply(sent)
    expect("task" in created, f"create failed: {created}")
    expect_equal(subject.result(running).get("result"), {"kept": True}, "result of the running task")
    expect_equal(len(subject.events("started", running)), 1, "attempts of the running task")
    expect_equal(subject.result(created["task"]).get("result"), {"new": True}, "result of the new task")


@scenario
def leader_killed(run: Run) -> None:
    """Loses no task and repeats none when the leader of a cluster is killed."""
    cluster = run.cluster()
    producer, worker = run.subject(cluster.urls), run.subject(cluster.urls)
    work(worker, run.queue, slots=8)
    sent: list[int] = []

    def produce(count: int) -> None:
        for _ in range(count):
            sent.append(producer.send("create", queue=run.queue, payload=sleeps(20, {"number": len(sent)})))
            time.sleep(0.005)

    produce(150)
    leader = cluster.leader()
    leader.kill()
    produce(150)
    leader.start()
    replies = [producer.reply(number) for number in sent]
    tasks = [reply["task"] for reply in replies if "task" in reply]
    expect_equal([reply for reply in replies if "task" not in reply], [], "failed creates")
    expect_equal(len(set(tasks)), len(sent), "number of different tasks")
    waiting = [producer.send("await", task=task, timeoutMs=50_000) for task in tasks]
    for number, task in enumerate(tasks):
        reply = producer.reply(waiting[number])
        expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"number": number}), f"task {task}")
    other = next(node for node in cluster.nodes if node is not leader)
    expect_equal({task["id"] for task in other.tasks(run.queue)}, set(tasks), "tasks of the queue")
    repeated_only_after_expiry(other, worker.events("started"))


def repeated_only_after_expiry(server: Server, started: list[Event]) -> None:
    """Expects that each attempt started once, and that another one followed only after the lease had expired."""
    attempts = Counter((event.task, event.members.get("attempt")) for event in started)
    expect_equal([attempt for attempt, count in attempts.items() if count > 1], [], "attempts that started twice")
    for task, count in Counter(task for task, _ in attempts).items():
        if count > 1:
            entries = server.get(f"/v1/codeq/tasks/{task}/history")["entries"]
            kinds = [entry["type"] for entry in entries]
            if kinds.count("expired") + kinds.count("retry") < count - 1:
                raise Failure(f"task {task} started {count} times without an expired lease: {kinds}")

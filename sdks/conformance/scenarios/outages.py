"""Servers and networks that misbehave."""

import itertools
import json
import time
from collections import Counter

from harness import (
    LOOPBACK,
    PASS,
    Answer,
    Call,
    Run,
    Treatment,
    expect,
    expect_equal,
    expect_timely,
    problem,
    request,
)

from .catalog import scenario
from .steps import ENDLESS_MS, MANY_ATTEMPTS, completed, repeated_only_after_expiry, returns, sleeps, tight, work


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
def create_many_outage(run: Run) -> None:
    """Makes each of many tasks once across an outage, and fails if no server answers."""
    outage = iter([PASS, Treatment(is_answer_lost=True), problem(503, "no_leader"), Treatment(answer=Answer(502, {}, b""))])
    proxy = run.proxy(run.server, lambda call: next(outage, PASS) if call.is_create() else PASS)
    subject = run.subject(proxy.url)
    tasks = subject.ask("createMany", queue=run.queue, payloads=list(range(350)))["tasks"]
    expect_equal(list(outage), [], "parts of the outage that no request has met")
    expect_equal(sorted(map(str, tasks)), sorted(task["id"] for task in run.server.tasks(run.queue)), "tasks")
    lonely = run.subject(f"http://{LOOPBACK}:{run.closed_port()}")
    reply = lonely.reply(lonely.send("createMany", queue=run.queue, payloads=[{}, {}], timeoutMs=1_000))
    expect_equal((reply.get("code"), reply.get("definite")), ("unavailable", True), f"reply without a server, {reply}")


@scenario
def unknown_repeated(run: Run) -> None:
    """Repeats a request or an item with an unknown outcome without a pause."""
    # A subject that paused would do so for the hour that the answer names, or give up.
    unknown = {"code": "outcome_unknown", "status": 504, "detail": "from the proxy", "definite": False, "retryAfterMs": 3_600_000}
    batches = {"/v1/codeq/tasks/batch": "tasks", "/v1/codeq/tasks/batch/results": "results"}
    seen = Counter[str]()

    def answer(status: int, body: object) -> Treatment:
        return Treatment(answer=Answer(status, {"Content-Type": "application/json"}, json.dumps(body).encode()))

    def treat(call: Call) -> Treatment:
        path = call.path.partition("?")[0]
        seen[path] += 1
        if seen[path] == 1:
            return answer(504, unknown)
        if seen[path] == 2 and path in batches:
            return answer(200, {"results": [unknown] * len(json.loads(call.body)[batches[path]])})
        return PASS

    subject = run.subject(run.proxy(run.server, treat).url)
    tasks = [subject.create(run.queue, returns({}))]
    tasks += subject.ask("createMany", queue=run.queue, payloads=[returns({})] * 2)["tasks"]
    expect(all(tasks), f"tasks were not created: {tasks}")
    work(subject, run.queue)
    for task in tasks:
        completed(subject, task)
    expect_equal(len(subject.events("started")), len(tasks), "attempts")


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
    work(subject, run.queue, lease_ms=tight(1_000))
    task = subject.create(run.queue, returns({"once": True}))
    expect_equal(subject.result(task).get("result"), {"once": True}, "result")
    expect(lost, "the subject did not report a result through the proxy")
    subject.ask("stop", graceMs=ENDLESS_MS)
    expect_equal(len(subject.events("started", task)), 1, "attempts")


@scenario
def slow_server(run: Run) -> None:
    """Creates and works tasks while every answer takes a second."""
    proxy = run.proxy(run.server, lambda call: Treatment(delay=1))
    subject = run.subject(proxy.url)
    work(subject, run.queue, lease_ms=tight(5_000))
    numbers = [subject.send("create", queue=run.queue, payload=returns({"number": number})) for number in range(5)]
    for number, sent in enumerate(numbers):
        reply = subject.reply(sent)
        expect("task" in reply, f"create failed: {reply}")
        expect_equal(subject.result(reply["task"]).get("result"), {"number": number}, "result")
    expect_equal(len(subject.events("started")), 5, "attempts")


@scenario
def frozen_server(run: Run) -> None:
    """Keeps the time limits of calls while the server accepts connections and does not answer."""
    server = run.own_server()
    subject = run.subject(server.url)
    task = subject.create(run.queue, {})
    with server.paused():
        creates = [
            subject.send("create", queue=run.queue, payload={}, timeoutMs=1_000),
            subject.send("createMany", queue=run.queue, payloads=[{}, {}], timeoutMs=1_000),
        ]
        waiting = subject.send("await", task=task, timeoutMs=1_000)
        begun = time.monotonic()
        for sent in creates:
            reply = subject.reply(sent)
            expect("code" in reply, f"expected an error, found {reply}")
        expect_equal(subject.reply(waiting).get("state"), None, "state")
        # Without a time limit of its own, a call waits 15 s for an answer.
        expect_timely(time.monotonic() - begun < 12, "the calls ended late")
    subject.create(run.queue, {})


@scenario
def no_space(run: Run) -> None:
    """Waits while the server has no space, and reports that if it takes too long."""
    seen: list[Call] = []

    def treat(call: Call) -> Treatment:
        if not call.is_create() or (b"later" in call.body and len(seen) >= 2):
            return PASS
        seen.append(call)
        # The second pause of the second create would outlast its time limit.
        return problem(507, "no_space", retry_after=1 if len(seen) <= 3 else 3_600)

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    begun = time.monotonic()
    subject.create(run.queue, {"later": 1})
    expect(time.monotonic() - begun > 1.8, "the subject did not wait for the time that the server named")
    reply = subject.reply(subject.send("create", queue=run.queue, payload={}, timeoutMs=600_000))
    expect_equal((reply.get("code"), reply.get("definite")), ("no_space", True), "reply after the timeout")
    expect_equal(len(seen), 4, "refused requests")


@scenario
def no_capacity(run: Run) -> None:
    """Repeats a refused result, and releases its task before the time limit of the task or of its queue."""
    limited = f"{run.queue}-limited"
    policy = {"maxRunSeconds": 10, "priorityTiers": [0], "maxAttempts": MANY_ATTEMPTS, "deadLetterTopicRef": f"{limited}-dead"}
    status, answer = request(run.server.url, "PUT", f"/v1/codeq/admin/topics/{limited}", policy)
    expect(status < 300, f"the policy is refused: {answer}")
    refusals = [problem(507, "no_space", 1), problem(429, "quota_exceeded", 1), problem(429, "queue_full", 3_600)]
    refused, released = Counter[str](), set[str]()

    def treat(call: Call) -> Treatment:
        if "/abandon" in call.path:
            released.add(call.path.split("/")[-2])
        waiting = {each["taskId"] for each in json.loads(call.body)["results"]} - released if call.is_report() else set()
        refused.update(waiting)
        # The last pause would outlast the time limit.
        return refusals[min(max(refused[task] for task in waiting) // 2, 2)] if waiting else PASS

    subject = run.subject(run.proxy(run.server, treat).url)
    subject.ask("work", queues=[run.queue, limited], slots=4, leaseMs=8_000)
    tasks = [
        subject.create(run.queue, returns({"kept": True}), maxAttempts=MANY_ATTEMPTS, attemptTimeoutMs=10_000),
        subject.create(limited, returns({"kept": True}), maxAttempts=MANY_ATTEMPTS),
    ]
    for task in tasks:
        expect_equal(completed(subject, task), {"kept": True}, "result")
        expect_timely(refused[task] >= 4, "the subject did not repeat the result")
        expect_timely(run.server.task(task)["attempts"] == 1, "the lack of capacity has cost an attempt")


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
    dead = [f"http://{LOOPBACK}:{run.closed_port()}" for _ in range(2)]
    subject = run.subject(",".join([*dead, run.server.url]))
    work(subject, run.queue)
    begun = time.monotonic()
    task = subject.create(run.queue, returns({"found": True}))
    expect_timely(time.monotonic() - begun < 5, "the subject found the running server late")
    expect_equal(subject.result(task).get("result"), {"found": True}, "result")
    lonely = run.subject(dead[0])
    reply = lonely.reply(lonely.send("create", queue=run.queue, payload={}, timeoutMs=1_000))
    expect_equal((reply.get("code"), reply.get("definite")), ("unavailable", True), f"reply without a server, {reply}")


@scenario
def restart(run: Run) -> None:
    """Continues after a restart of the server."""
    server = run.own_server()
    subject = run.subject(server.url)
    work(subject, run.queue, lease_ms=tight(10_000))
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
    # The leases expire if the answer to their claim is lost with the leader.
    work(worker, run.queue, slots=8, lease_ms=10_000)
    sent: list[int] = []

    def produce(count: int) -> None:
        for _ in range(count):
            payload = sleeps(20, {"number": len(sent)})
            sent.append(producer.send("create", queue=run.queue, payload=payload, maxAttempts=MANY_ATTEMPTS, timeoutMs=ENDLESS_MS))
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
    waiting = [producer.wait(task) for task in tasks]
    for number, task in enumerate(tasks):
        reply = producer.reply(waiting[number])
        expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"number": number}), f"task {task}")
    other = next(node for node in cluster.nodes if node is not leader)
    expect_equal({task["id"] for task in other.tasks(run.queue)}, set(tasks), "tasks of the queue")
    repeated_only_after_expiry(other, worker.events("started"))

"""Creating tasks and waiting for their results."""

from harness import (
    IS_TIMED,
    PASS,
    Json,
    Run,
    Treatment,
    expect,
    expect_equal,
    expect_timely,
    until,
)

from .catalog import scenario
from .steps import COUNT_UNIT, ENDLESS_MS, SESSION_KEY, returns, times_out, work


@scenario
def create(run: Run) -> None:
    """Creates a task with all options, and one task per idempotency key."""
    subject = run.subject()
    payload = {"text": "grüße ✓ \u0000", "number": 1.5, "list": [None, True, {"deep": []}]}
    task = subject.create(run.queue, payload, priority=7, delayMs=600_000, maxAttempts=3, key="one")
    expect_equal(subject.create(run.queue, payload, priority=7, delayMs=600_000, maxAttempts=3, key="one"), task, "repeated key")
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
    keys = [key for call in proxy.calls for key in SESSION_KEY.findall(call.body)]
    expect_equal(len({name for name, _, _ in keys}), 1, "number of sessions")
    counts, random_parts = zip(*(divmod(int(sequence), COUNT_UNIT) for _, sequence, _ in keys), strict=True)
    expect_equal(counts, (1, 2, 3, 4), "counts of the sequences")
    expect_equal([int(floor) for _, _, floor in keys], [count * COUNT_UNIT for count in (1, 2, 2, 4)], "floors")
    expect(len(set(random_parts)) >= 3, f"three requests have the random parts {random_parts}")


@scenario
def session_abandoned(run: Run) -> None:
    """Starts a new session after a create whose outcome stays unknown."""
    proxy = run.proxy(run.server, lambda call: Treatment(is_answer_lost=b"lost" in call.body))
    subject = run.subject(proxy.url)

    def send(payload: str) -> Json:
        return subject.reply(subject.send("create", queue=run.queue, payload=payload, timeoutMs=2_000 if IS_TIMED else 10_000))

    def sessions(payload: bytes) -> list[bytes]:
        return [name for call in proxy.calls if payload in call.body for name, _, _ in SESSION_KEY.findall(call.body)]

    # On a busy machine, a create with this time limit may fail by itself.
    until(lambda: "task" in send("before"), "a create succeeds")
    expect_equal(send("lost").get("definite"), False, "`definite` of a create without an answer")
    until(lambda: "task" in send("after"), "a create succeeds")
    expect_equal(set(sessions(b"lost")), {sessions(b"before")[-1]}, "sessions of the create without an answer")
    expect(sessions(b"after")[0] not in sessions(b"lost"), "a later create continues the session")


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
    took = times_out(subject, task, 500)
    expect(took > 0.3, f"a wait of 500 ms took {took:.1f} s")
    expect_timely(took < 10, f"a wait of 500 ms took {took:.1f} s")
    waiting = subject.wait(task)
    work(subject, run.queue)
    reply = subject.reply(waiting)
    expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"sum": 3}), "result")


@scenario
def many_waits(run: Run) -> None:
    """Creates and works tasks while 400 calls wait for results."""
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=[returns({"number": number}) for number in range(400)])["tasks"]
    waiting = [subject.wait(task) for task in tasks]
    # The waits occupy their connections by the time this one is over.
    times_out(subject, tasks[0], 500)
    subject.create(run.queue, returns({}))
    work(subject, run.queue, slots=8)
    for number, sent in enumerate(waiting):
        reply = subject.reply(sent)
        expect_equal(reply.get("result"), {"number": number}, f"result in {reply}")


@scenario
def refusals(run: Run) -> None:
    """Reports the server's stable code for bad input, and that it had no effect."""
    subject = run.subject()
    commands: list[tuple[str, dict[str, object], str]] = [
        ("create", {"queue": "no spaces", "payload": {}}, "invalid_command"),
        ("create", {"queue": run.queue, "payload": "x" * (2 << 20)}, "payload_too_large"),
        ("await", {"task": "unknown", "timeoutMs": ENDLESS_MS}, "task_not_found"),
        ("cancel", {"task": "unknown"}, "task_not_found"),
    ]
    for command, members, code in commands:
        reply = subject.reply(subject.send(command, **members))
        expect_equal((reply.get("code"), reply.get("definite")), (code, True), f"{command} {str(members)[:60]}")
    subject.create(run.queue, {}, key="used")
    reply = subject.reply(subject.send("create", queue=run.queue, payload={"other": 1}, key="used"))
    expect_equal(reply.get("code"), "idempotency_conflict", "another payload under the same key")

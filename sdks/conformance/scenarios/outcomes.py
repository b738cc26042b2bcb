"""What workers report when a handler returns or fails."""

import re
import time

from harness import (
    Run,
    Subject,
    expect,
    expect_equal,
    until,
)

from .catalog import scenario
from .steps import completed, returns, sleeps, work


@scenario
def outcomes(run: Run) -> None:
    """Reports what a handler returns, and each way to fail."""
    subject = run.subject()
    work(subject, run.queue, slots=8)
    returned = subject.create(run.queue, returns({"answer": [42, "ü"]}))
    failed = subject.create(run.queue, {"act": "fail", "error": "no such user"})
    dead = subject.create(run.queue, {"act": "retry", "error": "try later"}, maxAttempts=1)
    thrown = subject.create(run.queue, {"act": "throw", "error": "out of paper"}, maxAttempts=1)
    slept = subject.create(run.queue, sleeps(50, {"slept": True}))

    reply = subject.result(returned)
    expect_equal((reply.get("state"), reply.get("result")), ("COMPLETED", {"answer": [42, "ü"]}), "return")
    expect_equal(subject.result(slept).get("result"), {"slept": True}, "sleep")
    for task, state, error in [
        (failed, "FAILED", "no such user"),
        (dead, "DEAD", "try later"),
        (thrown, "DEAD", "out of paper"),
    ]:
        reply = subject.result(task)
        expect_equal(reply.get("state"), state, f"state of the task that fails with {error!r}")
        expect(error in str(reply.get("error")), f"expected the error {error!r}, found {reply}")
    expect_equal(len(subject.events("started", failed)), 1, "attempts of the task that failed permanently")


@scenario
def retry_delay(run: Run) -> None:
    """Has a task retried after the delay that its handler names."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, {"act": "retry", "error": "in a moment", "afterMs": 700}, maxAttempts=2)
    expect("in a moment" in failure(subject, task), "the task does not have the handler's error")
    expect_equal(len(subject.events("started", task)), 2, "attempts")
    delays = [entry["delayMs"] for entry in run.server.history(task) if entry.get("delayMs")]
    expect_equal(delays, [700], "delays of the task")


@scenario
def values(run: Run) -> None:
    """Stores an object as it is, and any other result as the member `value` of an object."""
    objects: list[object] = [{}, {"value": 3}, {"value": None}, {"text": "😀 \u2028 \u0000", "large": 2**53 - 1, "small": 1e-7}]
    others: list[object] = [0, False, "", "text", [], [1, {"a": None}]]
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=[returns(value) for value in objects + others])["tasks"]
    work(subject, run.queue)
    for task, expected in zip(tasks, objects + [{"value": value} for value in others], strict=True):
        run.server.wait_state(task, "COMPLETED")
        expect_equal(run.server.result(task).get("result", {}), expected, "stored result")


@scenario
def release(run: Run) -> None:
    """Returns a task without counting the attempt, and does not claim it again in a busy loop."""
    subject = run.subject()
    work(subject, run.queue)
    begun = time.monotonic()
    task = subject.create(run.queue, {"act": "release"}, maxAttempts=1)
    subject.event("started", task, count=3)
    expect_equal({event.members.get("attempt") for event in subject.events("started", task)}, {1}, "attempts")
    time.sleep(1)
    rate = len(subject.events("started", task)) / (time.monotonic() - begun)
    expect(rate < 50, f"the worker claims the released task {rate:.0f} times a second")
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
def error_details(run: Run) -> None:
    """Reports the type and the stack of an exception, and logs it."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, {"act": "throw", "error": "out of toner"}, maxAttempts=1)
    reply = subject.result(task)
    stored = run.server.task(task)
    for name in ("errorType", "errorStack"):
        expect(stored.get(name), f"the task has no {name}: {stored}")
        expect_equal(reply.get(name), stored[name], f"{name} after a wait")
    until(lambda: "out of toner" in subject.log.read_text(errors="replace"), "the subject logs the error")


@scenario
def long_error(run: Run) -> None:
    """Reports the beginning of an error that is too long for the server."""
    subject = run.subject()
    work(subject, run.queue)
    task = subject.create(run.queue, {"act": "throw", "error": "too wordy " + "ü" * 400_000}, maxAttempts=1)
    expect("too wordy" in failure(subject, task), "the error does not have the beginning of the message")


@scenario
def large_result(run: Run) -> None:
    """Fails a task whose result has 30 MB, says why, and completes the tasks beside it."""
    subject = run.subject()
    large = subject.create(run.queue, {"act": "large", "bytes": 30_000_000}, maxAttempts=1)
    others = [subject.create(run.queue, returns({"number": number}), maxAttempts=1) for number in range(3)]
    work(subject, run.queue)
    error = failure(subject, large)
    expect(re.search("large|bytes", error), f"the error does not name the size as its cause: {error!r}")
    for number, task in enumerate(others):
        expect_equal(completed(subject, task), {"number": number}, "result")


@scenario
def invalid_unicode(run: Run) -> None:
    """Keeps the readable part of an error that is not valid Unicode, and ends an attempt with such a result."""
    subject = run.subject()
    thrown = subject.create(run.queue, {"act": "garble"}, maxAttempts=1)
    returned = subject.create(run.queue, {"act": "garble", "inResult": True}, maxAttempts=1)
    other = subject.create(run.queue, returns({"readable": True}), maxAttempts=1)
    work(subject, run.queue)
    error = failure(subject, thrown)
    expect(re.search("before .+ after", error), f"the error has lost its text: {error!r}")
    reply = subject.result(returned)
    if reply.get("state") == "COMPLETED":
        expect(re.fullmatch("before .+ after", reply["result"]["text"]), f"the result has lost its text: {reply}")
    else:
        failure(subject, returned)
    expect_equal(completed(subject, other), {"readable": True}, "result of another task")


def failure(subject: Subject, task: str) -> str:
    """Expects that the worker reports a failure of the task, and returns the error."""
    reply = subject.result(task)
    expect(reply.get("state") in ("FAILED", "DEAD"), f"expected a failure, found {str(reply)[:300]}")
    expect(reply.get("error") not in (None, "", "LEASE_EXPIRED"), f"the worker did not report the cause: {reply}")
    return str(reply["error"])

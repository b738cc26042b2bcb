"""The log lines of handlers."""

import re
import time

from harness import IS_TIMED, PASS, Call, Json, Run, Treatment, expect, expect_equal, expect_timely, problem, until

from .catalog import scenario
from .steps import ENDLESS_MS, LEASE_MS, completed, returns, sleeps, work

TIME = r"\d\d:\d\d:\d\d\.\d{3} "
TIME_BYTES = len("12:34:56.789 ")


def stored(run: Run, task: str) -> list[Json]:
    """Returns the logs of a task's attempts."""
    return list(run.server.get(f"/v1/codeq/tasks/{task}/logs")["logs"])


def lines(run: Run, task: str) -> list[list[str]]:
    """Returns the lines of each attempt without their times."""
    texts = [log["text"] for log in stored(run, task)]
    for text in texts:
        expect(re.fullmatch(f"({TIME}.*\n)+", text), f"expected lines that begin with a time, found {text!r}")
    return [[line[TIME_BYTES:] for line in text.splitlines()] for text in texts]


@scenario
def logs(run: Run) -> None:
    """Stores the lines of a handler with each attempt, also with a failed one, and sends nothing for a silent handler."""
    proxy = run.proxy(run.server, lambda _: PASS)
    subject = run.subject(proxy.url)
    written = ["order 100015", 'größer als 5 € <b>"100%s"</b>']
    good = subject.create(run.queue, returns({}) | {"log": written})
    bad = subject.create(run.queue, {"act": "throw", "error": "declined", "log": ["charging"]}, maxAttempts=2)
    silent = subject.create(run.queue, returns({}))
    work(subject, run.queue)
    completed(subject, good)
    expect_equal(lines(run, good), [written], "lines of the completed task")
    expect_equal(subject.result(bad).get("state"), "DEAD", "state")
    expect_equal(lines(run, bad), [["charging"], ["charging"]], "lines of the failed attempts")
    completed(subject, silent)
    expect(not any(call.is_log() and silent in call.path for call in proxy.calls), "a task without lines caused a request")


@scenario
def logs_flood(run: Run) -> None:
    """Keeps the first and the last lines of a flood, and counts the bytes between them without sending them."""
    proxy = run.proxy(run.server, lambda _: PASS)
    subject = run.subject(proxy.url)
    written = [f"{number:04} {'€' * 30}" for number in range(2_000)]
    task = subject.create(run.queue, returns({}) | {"log": written})
    work(subject, run.queue)
    completed(subject, task)
    (log,) = stored(run, task)
    # The server puts this line between the two ends. They can begin and end within a line, but not within a character.
    head, tail = re.split(r"\n?\.\.\. \d+ bytes are missing \.\.\.\n", log["text"])
    for end, number in [(head, 0), (head, 30), (tail, 1_900), (tail, 1_999)]:
        expect(re.search(f"{TIME}{written[number]}\n", end), f"line {number} is missing")
    expect("\ufffd" not in log["text"], "a character is cut")
    total = sum(TIME_BYTES + len(line.encode()) + 1 for line in written)
    counted = len((head + tail).encode()) + log["omittedBytes"]
    expect(total - 1 <= counted <= total, f"the handler logged {total} bytes, but {counted} are kept or counted")
    sent = sum(len(call.body) for call in proxy.calls if call.is_log())
    expect(sent < total / 2, f"the subject sent {sent} bytes for a log of {total}")


@scenario
def logs_refused(run: Run) -> None:
    """Reports the outcome of a task although the server refuses its log."""
    refusals = {
        "refusing": problem(403, "missing_scope"),
        "upgrading": problem(503, "upgrade_in_progress", retry_after=600),
        "full": problem(507, "no_space", retry_after=600),
    }

    def treat(call: Call) -> Treatment:
        return next((each for name, each in refusals.items() if call.is_log() and f" {name}".encode() in call.body), PASS)

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    work(subject, run.queue)
    for name in reversed(refusals):
        task = subject.create(run.queue, returns({"server": name}) | {"log": [name]}, maxAttempts=1)
        expect_equal(completed(subject, task), {"server": name}, "result")
        count = sum(call.is_log() and task in call.path for call in proxy.calls)
        expect(1 <= count <= 4, f"the subject sent the log {count} times to a server that is {name}")
    expect_equal(subject.events("interrupted") + subject.events("ended"), [], "interruptions and ends of the worker")


@scenario
def logs_unanswered(run: Run) -> None:
    """Reports the outcome of a task although the request with its log gets no answer."""
    subject = run.subject(run.proxy(run.server, lambda call: Treatment(delay=3_600) if call.is_log() else PASS).url)
    task = subject.create(run.queue, returns({}) | {"log": ["slow"]}, maxAttempts=1)
    work(subject, run.queue)
    begun = time.monotonic()
    completed(subject, task)
    expect_timely(time.monotonic() - begun < 20, "the outcome came late")


@scenario
def logs_running(run: Run) -> None:
    """Sends lines while the handler runs, and does not double them if an answer is lost."""

    def treat(call: Call) -> Treatment:
        return Treatment(is_answer_lost=call.is_log() and sum(each.is_log() for each in proxy.calls) == 1)

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    task = subject.create(run.queue, sleeps(ENDLESS_MS) | {"log": ["waiting"]})
    work(subject, run.queue)
    until(lambda: stored(run, task), "the server has the line of a running handler")
    subject.ask("stop", graceMs=0)
    expect_equal(lines(run, task), [["waiting"]], "lines")


@scenario
def logs_interrupted(run: Run) -> None:
    """Sends the lines of a handler that exceeds its time limit, and of one that the stop of its worker interrupts."""
    subject = run.subject()
    work(subject, run.queue)
    # With the shorter limit, the worker sends the line only in the last fraction of a second of the attempt.
    limit_ms = 1_500 if IS_TIMED else 10_000
    late = subject.create(
        run.queue, {"act": "hang", "ms": limit_ms + 3_500, "log": ["late"]}, attemptTimeoutMs=limit_ms, maxAttempts=1
    )
    expect_equal(subject.result(late).get("state"), "DEAD", "state")
    expect_equal(lines(run, late), [["late"]], "lines after the time limit")
    stopped = subject.create(run.queue, sleeps(ENDLESS_MS) | {"log": ["stopped"]})
    subject.event("started", stopped)
    subject.ask("stop", graceMs=300)
    expect_equal(lines(run, stopped), [["stopped"]], "lines after the stop")


@scenario
def logs_many(run: Run) -> None:
    """Stores the lines of a handler of many tasks with the task for which it logged them."""
    subject = run.subject()
    tasks = subject.ask("createMany", queue=run.queue, payloads=[returns({}) | {"log": [name]} for name in "abc"])["tasks"]
    subject.ask("work", queues=[run.queue], slots=3, leaseMs=LEASE_MS, many=3)
    for task, name in zip(tasks, "abc", strict=True):
        completed(subject, task)
        expect_equal(lines(run, task), [[name]], "lines")

"""Commands and payloads that many scenarios use."""

import re
import time
from collections import Counter
from collections.abc import Iterable

from harness import IS_TIMED, Event, Failure, Json, Server, Subject, expect, expect_equal, expect_timely, until

LEASE_MS = 600_000
"""Length of the leases in scenarios that are not about leases. None of them ends while a step waits for its outcome."""
SHORT_LEASE_MS = 1_000 if IS_TIMED else 3_000
"""Length of the leases that a scenario outlasts. A stall can end them, which only a timed run counts as a failure."""
MANY_ATTEMPTS = 100
"""Number of attempts of a task whose leases a stall can end."""
ENDLESS_MS = 3_600_000
"""A time that no scenario outlasts."""
SESSION_KEY = re.compile(rb"codeq-session:([0-9a-f]{32}):(\d+):(\d+)")
"""The session, the sequence and the floor in a key that an SDK has made."""
COUNT_UNIT = 2**32
"""A sequence is the count of its creation times this number, plus a random part."""


def tight(milliseconds: int) -> int:
    """Returns the length of a lease that a fast machine does not lose: this one in a timed run, otherwise a long one."""
    return milliseconds if IS_TIMED else LEASE_MS


def work(subject: Subject, queue: str, slots: int = 4, lease_ms: int = LEASE_MS) -> None:
    """Starts the worker of a subject for one queue."""
    subject.ask("work", queues=[queue], slots=slots, leaseMs=lease_ms)


def returns(value: object) -> dict[str, object]:
    """Returns a payload whose handler returns `value`."""
    return {"act": "return", "value": value}


def sleeps(milliseconds: int, value: object = None) -> dict[str, object]:
    """Returns a payload whose handler sleeps and then returns `value`, or an empty object."""
    return {"act": "sleep", "ms": milliseconds, "value": value or {}}


def times_out(subject: Subject, task: str, timeout_ms: int) -> float:
    """Expects that a wait for a task ends without a result, and returns its duration in seconds."""

    def wait() -> float | None:
        begun = time.monotonic()
        reply = subject.reply(subject.send("await", task=task, timeoutMs=timeout_ms))
        expect_equal(reply.get("state"), None, "state after the timeout")
        # An SDK reports an error if the server has not answered within the timeout.
        expect_timely("code" not in reply, f"await failed: {reply}")
        return None if "code" in reply else time.monotonic() - begun

    return float(until(wait, "a wait ends without an error"))


def completed(subject: Subject, task: str) -> Json:
    """Expects that a task completes, and returns its result."""
    reply = subject.result(task)
    expect(reply.get("state") == "COMPLETED", f"task {task} has not completed: {reply}")
    return reply.get("result") or {}


def completed_once(server: Server, queue: str, tasks: Iterable[str]) -> None:
    """Expects that a queue has exactly these tasks, and that each completes in its first attempt."""
    expected = Counter(tasks)

    def have_ended() -> bool:
        listed = server.tasks(queue)
        found = Counter(task["id"] for task in listed)
        expect(found == expected, f"lost tasks: {list(expected - found)}; surplus tasks: {list(found - expected)}")
        states = {(task["state"], task.get("attempts", 0)) for task in listed}
        expect(states <= {("READY", 0), ("LEASED", 1), ("COMPLETED", 1)}, f"an attempt is wasted; states and attempts: {states}")
        return states == {("COMPLETED", 1)}

    until(have_ended, f"all tasks of {queue} complete")


def repeated_only_after_expiry(server: Server, started: list[Event]) -> None:
    """Expects that each attempt started once, and that another one followed only after the lease had expired."""
    attempts = Counter((event.task, event.members.get("attempt")) for event in started)
    expect_equal([attempt for attempt, count in attempts.items() if count > 1], [], "attempts that started twice")
    for task, count in Counter(task for task, _ in attempts).items():
        if count > 1:
            kinds = [entry["type"] for entry in server.history(task)]
            if kinds.count("expired") + kinds.count("retry") < count - 1:
                raise Failure(f"task {task} started {count} times without an expired lease: {kinds}")

"""After the loss of a leader, batches, workers and streams continue without a pause. Pauses begin if the losses continue."""

import asyncio
import json
import threading
from collections.abc import Callable
from typing import Any

import pytest
from harness import LONGEST

from codeq import Codeq, attempts
from codeq.calls import Answer, Attempt, Missed, Pause, Read, Request
from codeq.task import Task
from codeq.transport import Transport

UNKNOWN = {"code": "outcome_unknown", "status": 504, "definite": False}
OVERLOADED = {"code": "overloaded", "status": 503, "definite": True, "retryAfterMs": 700}
TASK = {"id": "1", "command": "a", "state": "LEASED", "leaseToken": "t", "createdAt": "2026-01-01T00:00:00Z"}
LOST = Missed("reset", was_sent=True)


def results(*items: object) -> Answer:
    return Answer(200, json.dumps({"results": items}).encode())


class Script(Transport):
    """Gives prepared replies, and records the steps of the client: the name of a server, or a pause."""

    def __init__(self, *replies: Answer | Missed) -> None:
        """After the last reply, each request gets an empty answer."""
        self.replies = list(replies)
        self.steps: list[str | float] = []
        self.is_over = threading.Event()
        self.on_send: Callable[[], None] = lambda: None

    def send(self, attempt: Attempt) -> Answer | Missed:
        if attempt.request.path == "/healthz":
            return Answer(200, b"")
        self.on_send()
        if not self.replies:
            self.is_over.set()
            return Answer(204, b"")
        self.steps.append(attempt.url.removeprefix("http://"))
        return self.replies.pop(0)

    async def asend(self, attempt: Attempt) -> Answer | Missed:
        await asyncio.sleep(0)
        return self.send(attempt)

    def read(self, step: Read) -> Missed:
        return LOST

    def pause(self, step: Pause) -> None:
        self.steps.append(step.seconds)

    def close(self) -> None:
        """Also stands for the stream of an answer."""


def scripted(endpoints: str, *replies: Answer | Missed) -> tuple[Codeq, Script]:
    app, script = Codeq(list(endpoints)), Script(*replies)
    app._transport = script
    return app, script


@pytest.fixture(autouse=True)
def longest_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.calls.random.uniform", lambda low, high: high)


@pytest.mark.parametrize(("problem", "steps"), [(UNKNOWN, ["a", "a", 0.05, "a"]), (OVERLOADED, ["a", 0.7, "a", 0.7, "a"])])
def test_an_item_with_an_unknown_outcome_is_sent_again_at_once(problem: object, steps: list[Any]) -> None:
    app, script = scripted("a", results(problem), results(problem), results({"result": {"status": "COMPLETED"}}))
    report = attempts.Report(Task.parse(TASK), result=b"{}")
    assert script.drive(attempts.report(app._calls, [report])) == [attempts.Settled("COMPLETED")]
    assert script.steps == steps


def test_an_extension_with_an_unknown_outcome_is_sent_again_once() -> None:
    extended = {"ok": True, "leaseMs": 9_000}
    app, script = scripted("a", results(OVERLOADED, UNKNOWN, UNKNOWN), results(extended, UNKNOWN), results(extended))
    answers = script.drive(attempts.extend(app._calls, [Task.parse(TASK)] * 3, 9, 60))
    assert [getattr(answer, "code", "extended") for answer in answers] == ["overloaded", "extended", "outcome_unknown"]
    assert script.steps == ["a", "a"]


def test_cut_claims_continue_at_the_next_server(monkeypatch: pytest.MonkeyPatch) -> None:
    app, script = scripted("abc", *[LOST] * 5)

    def pause(tries: int) -> float:
        script.steps.append(tries)
        return 0.001

    monkeypatch.setattr("codeq.calls.pause", pause)
    app.task("a")(lambda: None)
    with app.worker(slots=1):
        assert script.is_over.wait(LONGEST)
    assert script.steps == ["a", "b", "c", "a", 1, "b", 2]


def test_a_long_poll_that_is_cut_late_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [0.0]
    monkeypatch.setattr("codeq.calls.time.monotonic", lambda: clock[0])
    app, script = scripted("a", LOST, Answer(200, b"{}"))
    script.on_send = lambda: clock.__setitem__(0, 50)
    assert script.drive(app._calls.call(Request("GET", "/", wait=60))).status == 200
    assert script.steps == ["a", "a"]


@pytest.mark.parametrize(("stable_after", "steps"), [(0, ["a"] * 4), (3_600, ["a", "a", 0.05, "a", 0.1, "a"])])
def test_only_streams_that_end_early_lead_to_pauses(stable_after: int, steps: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.routes.events.STABLE_AFTER", stable_after)
    app, script = scripted("a", *[Answer(200, body, stream=Script()) for body in [b"", b"", b"", b"data: {}\n\n"]])
    next(iter(app.events()))
    assert script.steps == steps

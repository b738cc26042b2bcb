"""The retry rules, without a network."""

import json
from typing import Any

import pytest

from codeq import Codeq, Error, OutcomeUnknown, Refused, Unavailable
from codeq.calls import Answer, Attempt, Calls, Missed, Pause, Request, pause

Reply = Answer | Missed


def problem(status: int, definite: bool) -> Answer:
    return Answer(status, json.dumps({"code": "x", "definite": definite, "retryAfterMs": 700}).encode())


def play(request: Request, replies: list[Reply], endpoints: int = 1, retry_for: float = 30) -> tuple[list[Any], Any]:
    """Returns the steps of a call, as numbers of endpoints and pauses in seconds, and its outcome."""
    calls = Calls([f"http://server-{number}" for number in range(endpoints)], 1, retry_for)
    flow = calls.call(request)
    steps: list[float] = []
    reply: Reply | None = None
    try:
        while True:
            step = flow.send(reply)
            if isinstance(step, Attempt) and step.request.path == "/healthz":
                reply = OK
            elif isinstance(step, Attempt):
                steps.append(calls.endpoints.index(step.url))
                reply = replies.pop(0)
            else:
                assert isinstance(step, Pause)
                steps.append(step.seconds)
                reply = None
    except StopIteration as end:
        return steps, end.value
    except Error as error:
        return steps, error


OK = Answer(200, b"{}")
NOT_SENT, LOST = Missed("refused", was_sent=False), Missed("reset", was_sent=True)


@pytest.mark.parametrize(
    ("first", "repeats_idempotent", "repeats_other"),
    [
        (NOT_SENT, True, True),
        (LOST, True, False),
        (problem(429, True), True, True),
        (problem(503, True), True, True),
        (problem(507, True), True, True),
        (problem(504, False), True, False),
        (problem(500, False), True, False),
        (Answer(502, b"<html>"), True, False),
        (Answer(404, b"<html>"), True, True),
        (Answer(404, b'{"code":404}'), True, True),
        (problem(409, True), False, False),
        (problem(500, True), False, False),
    ],
)
def test_requests_that_may_have_had_an_effect_are_repeated_only_if_idempotent(
    first: Reply, repeats_idempotent: bool, repeats_other: bool
) -> None:
    for is_idempotent, repeats in [(True, repeats_idempotent), (False, repeats_other)]:
        steps, outcome = play(Request("POST", "/", b"", is_idempotent), [first, OK])
        assert (outcome is OK) == repeats, (first, is_idempotent)
        assert steps.count(0) == (2 if repeats else 1)


@pytest.mark.parametrize("loss", [NOT_SENT, LOST, Answer(504, b'{"code":"outcome_unknown"}')])
@pytest.mark.parametrize("attempts", [[0, 0], [0, 1, 2, 0]])
def test_each_server_and_one_more_attempt_are_tried_before_a_pause(loss: Reply, attempts: list[int]) -> None:
    steps, outcome = play(Request("GET", "/"), [loss] * (len(attempts) + 1) + [OK], endpoints=len(attempts) - 1)
    *at_once, first_pause, _, second_pause, _ = steps
    assert (at_once, outcome) == (attempts, OK)
    assert 0.025 <= first_pause <= 0.05 <= second_pause <= 0.1


def test_the_time_named_with_an_unknown_outcome_applies_only_to_later_attempts() -> None:
    assert play(Request("GET", "/"), [problem(504, False), problem(504, False), OK]) == ([0, 0, 0.7, 0], OK)
    assert play(Request("GET", "/"), [problem(503, True), OK]) == ([0, 0.7, 0], OK)


def test_a_full_cluster_is_asked_again_after_the_time_it_named() -> None:
    steps, outcome = play(Request("GET", "/"), [problem(507, True), OK], endpoints=3)
    assert (steps, outcome) == ([0, 0.7, 0], OK)


def test_a_long_outage_is_logged_once(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.calls.SILENT", -1)
    play(Request("GET", "/"), [NOT_SENT, NOT_SENT, OK])
    assert [record.message for record in caplog.records] == ["a call failed and is repeated for 30 s: refused"]


def test_the_error_says_whether_the_call_had_an_effect() -> None:
    cases: list[tuple[list[Reply], type[Error], str]] = [
        ([NOT_SENT], Unavailable, "unavailable"),
        ([problem(507, True)], Unavailable, "x"),
        ([LOST], OutcomeUnknown, "outcome_unknown"),
        ([problem(400, True)], Refused, "x"),
    ]
    for replies, kind, code in cases:
        _, error = play(Request("GET", "/"), replies, retry_for=0)
        assert type(error) is kind
        assert (error.code, error.definite) == (code, kind is not OutcomeUnknown)


def test_pauses_double_up_to_the_longest_one() -> None:
    for tries, longest in [(1, 0.05), (2, 0.1), (9, 2), (10_000, 2)]:
        assert longest / 2 <= pause(tries) <= longest


@pytest.mark.parametrize("endpoint", [" ", "ftp://a", "http://", "http://me:secret@a", "a b"])
def test_invalid_endpoints_are_refused_at_once(endpoint: str) -> None:
    with pytest.raises(ValueError, match="endpoint"):
        Codeq([endpoint])


def test_invalid_tokens_are_refused_at_once() -> None:
    with pytest.raises(ValueError, match="token"):
        Codeq("a", "x\ny")

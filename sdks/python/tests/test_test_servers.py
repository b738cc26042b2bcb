"""`LocalServer`, and one table of cases for the test mode and the real server: each case agrees or warns."""

import asyncio
import logging
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from harness import LONGEST

from codeq import Backoff, Codeq, Limits, NewTask, Policy, Refused, TaskOptions, current_job
from codeq.testing import LocalServer


def test_the_local_server_has_a_clock(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, app: Codeq) -> None:
    monkeypatch.setenv("CODEQ_TOKEN_FILE", str(tmp_path / "none"))
    with LocalServer("--queue-max-attempts", "2") as server:
        with server.serving(app):
            task = app.create("later", {}, delay=timedelta(hours=1)).task
        assert (task.state, task.max_attempts) == ("DELAYED", 2)
        server.advance(3601)
        assert server.client.get(task.id).state == "READY"
        server.advance(timedelta(days=30))
        assert server.client.create("later", {}).id != task.id
        with pytest.raises(ValueError, match="at least zero"):
            server.advance(-1)
    with pytest.raises(RuntimeError, match="has ended"):
        server.advance(1)
    with pytest.raises(Refused, match="task_not_found"):
        app.get(task.id)


def test_advancing_waits_for_handlers(caplog: pytest.LogCaptureFixture) -> None:
    app, attempts = Codeq(), []

    @app.task("slow", backoff=Backoff("fixed", base=3600))
    def slow() -> None:
        attempts.append(current_job().attempt)
        time.sleep(0.3)
        if len(attempts) < 3:
            raise ConnectionError

    with LocalServer() as server, server.serving(app), app.worker():
        task = slow.create()
        for _ in range(3):
            server.advance(3601, wait=LONGEST)
        assert (app.get(task.id).state, attempts) == ("COMPLETED", [1, 2, 3])
        assert app.queues.get("slow").expired_total == 0
    assert "the clock advances" not in caplog.text


def test_advancing_in_the_event_loop_of_the_worker(caplog: pytest.LogCaptureFixture) -> None:
    app = Codeq()

    @app.task("slow")
    async def slow() -> None:
        await asyncio.sleep(0.3)

    async def play(server: LocalServer) -> None:
        async with app.worker():
            task = slow.create()
            server.advance(0, wait=LONGEST)
            assert "use aadvance" in caplog.text
            await server.aadvance(3600, wait=LONGEST)
            assert (app.get(task.id).state, app.get(task.id).attempts) == ("COMPLETED", 1)

    with LocalServer() as server, server.serving(app):
        asyncio.run(play(server))


def test_advancing_does_not_wait_for_tasks_that_a_policy_holds_back(caplog: pytest.LogCaptureFixture) -> None:
    app = Codeq()
    limited = app.task("limited")(lambda: None)
    with LocalServer() as server, server.serving(app), app.worker():
        app.queues.change_policy("limited", Policy(limits=Limits(claim_interval_seconds=3600, claim_burst=1)))
        first, second = limited.create(), limited.create()
        server.advance(0, wait=LONGEST)
        assert [app.get(each.id).state for each in (first, second)] == ["COMPLETED", "READY"]
    assert "the clock advances" not in caplog.text


@pytest.mark.parametrize("wait", [0, 0.1])
def test_a_test_can_still_end_the_lease_of_a_blocked_handler(wait: float, caplog: pytest.LogCaptureFixture) -> None:
    app, started, released = Codeq(), threading.Event(), threading.Event()

    @app.task("blocked", max_attempts=1)
    def blocked() -> None:
        started.set()
        released.wait(LONGEST)

    with LocalServer() as server, server.serving(app), app.worker():
        task = blocked.create()
        assert started.wait(LONGEST)
        server.advance(3600, wait=wait)
        state = app.get(task.id).state
        released.set()
    assert (state, "workers of blocked are busy" in caplog.text) == ("DEAD", wait > 0)


def test_a_missing_or_old_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="set CODEQ_PROGRAM"):
        LocalServer(program=tmp_path / "none")
    with pytest.raises(RuntimeError, match=r"0\.7 or later"):
        LocalServer(program="false")


CASES: list[tuple[list[tuple[str, TaskOptions]], str | None]] = [
    ([("a", {}), ("b", {"labels": {"x": "y"}, "max_attempts": 2})], None),
    ([("a", {"key": "k"}), ("a", {"key": "k"}), ("b", {"key": "k"})], None),
    ([(each, {"key": "k", "key_mode": "replace"}) for each in "ab"], None),
    ([(each, {"key": "k", "key_mode": "untilEnded"}) for each in "ab"], None),
    ([(each, {"key": "k", "key_mode": "debounce"}) for each in "ab"], None),
    ([("a", {"priority": 0}), ("b", {"priority": 9})], "the option priority"),
    ([(each, {"ordering_key": "k"}) for each in "ab"], "the option ordering_key"),
    ([("a", {"delay": 3600})], "the option delay"),
    ([("a" * (2 << 20), {})], "the limit for the size"),
    ([("a", {"key": "k"}), ("a", {"key": "k", "priority": 9})], "that a repeated key has other options"),
]
"""The tasks to create, and what the test mode ignores."""


@pytest.mark.parametrize("number", range(len(CASES)))
def test_the_test_mode_agrees_or_warns(app: Codeq, number: int, caplog: pytest.LogCaptureFixture) -> None:
    (tasks, ignored), queue = CASES[number], f"python.agree-{number}"
    function = app.task(queue)(lambda text: None)

    def play(deliver: Callable[[], list[object]]) -> list[object]:
        seen: list[object] = []
        for text, options in tasks:
            try:
                task = function.options(**options).create(text).task
                seen.append((task.payload, task.state, task.labels, task.max_attempts))
            except Refused as refusal:
                seen.append(refusal.code)
        return seen + deliver()

    def claim() -> list[object]:
        answer = app.request("POST", "/v1/codeq/tasks/claim/batch", {"commands": [queue], "count": 4})
        return [task["payload"] for task in answer["tasks"]] if answer else []

    real = play(claim)
    with app.testing() as server, caplog.at_level(logging.WARNING):
        agrees = play(lambda: [task.payload for task in server.run()]) == real
    assert agrees == (ignored is None)
    assert [f"ignores {ignored}" in each for each in caplog.messages] == ([True] if ignored else [])


OPTIONS: list[tuple[Any, str | None]] = [
    ({"labels": {"customer": 7}}, "labels"),
    ({"labels": {"a b": "c"}}, "labels"),
    ({"labels": {"a": ""}}, "labels"),
    ({"labels": {str(number): "a" for number in range(17)}}, "labels"),
    ({"labels": {"a/b": "ü" * 64}}, None),
    ({"fairness_key": 42}, "fairnessKey"),
    ({"fairness_key": "ü" * 65}, "fairnessKey"),
    ({"ordering_key": "a\n"}, "orderingKey"),
    ({"priority": "high"}, "priority"),
    ({"priority": 12.0, "max_attempts": 0}, None),
    ({"max_attempts": 1.5}, "maxAttempts"),
    ({"delay": -1}, "delaySeconds"),
    ({"attempt_timeout": 0.5}, "attemptTimeoutSeconds"),
    ({"expires_in": 5, "delay": 10}, "expiresInSeconds"),
    ({"expires_in": 0}, "expiresInSeconds"),
    ({"expires_in": 5}, None),
    ({"webhook": "example.org"}, "webhook"),
    ({"backoff": Backoff(base=5, max=1)}, "retry.maxSeconds"),
    ({"backoff": Backoff("slow")}, "retry.policy"),  # type: ignore[arg-type]
    ({"backoff": Backoff(base=0, max=1)}, None),
]
OF_SINGLE_TASKS: list[tuple[Any, str | None]] = [
    ({"key": 7}, "idempotencyKey"),
    ({"key": "k" * 257}, "idempotencyKey"),
    ({"key": "k", "key_mode": "unique"}, "idempotencyMode"),
    ({"key": "k", "key_mode": "debounce", "ordering_key": "other"}, "orderingKey"),
    ({"expires_at": datetime(2020, 1, 1, tzinfo=UTC)}, "expiresAt"),
]
"""Like `OPTIONS`, each with the field that the server refuses."""


def refusal_of(call: Callable[[], object]) -> tuple[str, str | None] | None:
    try:
        answer = call()
    except Refused as refusal:
        answer = [refusal]
    return (answer[0].code, answer[0].problem.field) if isinstance(answer, list) and isinstance(answer[0], Refused) else None


def refusals(app: Codeq, calls: list[Callable[[], object]]) -> list[str | None]:
    """Expects that the test mode refuses like the server, and returns the refused fields."""
    real = [refusal_of(call) for call in calls]
    with app.testing():
        assert [refusal_of(call) for call in calls] == real
    return [each and each[1] for each in real]


@pytest.mark.parametrize(("options", "field"), OPTIONS)
def test_the_test_mode_refuses_like_the_server(app: Codeq, options: TaskOptions, field: str | None) -> None:
    queue = "python.refusals"
    calls: list[Callable[[], object]] = [
        lambda: app.create(queue, 1, **options),
        lambda: app.batches.create([NewTask(queue, 1), NewTask(queue, 1, **options)]),
    ]
    assert refusals(app, calls) == [field, field and f"tasks[1].{field}"]


def test_each_refusal_of_many_tasks_names_its_field(app: Codeq) -> None:
    for options, field in OPTIONS:
        answers = app.create_many("python.refusals", [1], **options)
        with app.testing():
            answers += app.create_many("python.refusals", [1], **options)
        refused = [each for each in answers if isinstance(each, Refused)]
        # The server names a negative delay only in its text.
        assert [str(field) in str(each) for each in refused] == ([True, True] if field else [])
        assert len({each.code for each in refused}) <= 1


@pytest.mark.parametrize(("options", "field"), OF_SINGLE_TASKS)
def test_the_test_mode_refuses_keys_and_times_like_the_server(app: Codeq, options: TaskOptions, field: str) -> None:
    assert refusals(app, [lambda: app.create("python.refusals", 1, **options)]) == [field]


def test_the_test_mode_refuses_batches_and_schedules_like_the_server(app: Codeq) -> None:
    invalid = NewTask("python.refusals", 1, labels={"a": ""})
    calls: list[Callable[[], object]] = [
        lambda: app.batches.create([NewTask("a b", 1)]),
        lambda: app.batches.create([NewTask("a", 1, key="k")]),
        lambda: app.batches.create([NewTask("a", 1)], labels={"a": ""}),
        lambda: app.batches.create([NewTask("a", 1)], ended=invalid),
        lambda: app.schedules.set("often", invalid, every=3600),
    ]
    assert refusals(app, calls) == [
        "tasks[0].command",
        "tasks[0].idempotencyKey",
        "labels",
        "callbacks.ended.labels",
        "task.labels",
    ]


def test_the_test_mode_refuses_progress_like_the_server(app: Codeq) -> None:
    @app.task("python.progress-range")
    def report() -> list[Any]:
        return [refusal_of(partial(current_job().progress, percent)) for percent in (-1, 100, 101)]

    with app.worker():
        real = report.call()
    with app.testing():
        assert report.call() == real == [["invalid_field", "progress"], None, ["invalid_field", "progress"]]


def test_the_test_mode_warns_of_the_rules_of_a_batch(app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    with app.testing():
        app.batches.create([NewTask("a", {})])
        assert not caplog.messages
        app.batches.create([NewTask("a", {})], on_redrive="keep", when_full="refuse")
    assert "ignores the option on_redrive" in caplog.text
    assert "ignores the option when_full" in caplog.text


def test_the_test_mode_warns_of_schedules(app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    app.schedules.declare("often", NewTask("a", {}), every=1)
    with app.testing():
        assert app.schedules.set_declared() == [app.schedules.set("often", NewTask("a", {}), every=1)]
        assert app.schedules.set_owned("shop").owner == "shop"
    assert caplog.text.count("ignores schedules") == 1

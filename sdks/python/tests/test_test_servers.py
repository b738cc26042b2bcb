"""`LocalServer`, and one table of cases for the test mode and the real server: each case agrees or warns."""

from __future__ import annotations

import logging
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest

from codeq import Codeq, NewTask, Refused, TaskOptions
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


def test_a_missing_or_old_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="set CODEQ_PROGRAM"):
        LocalServer(program=tmp_path / "none")
    with pytest.raises(RuntimeError, match=r"0\.5 or later"):
        LocalServer(program="false")


CASES: list[tuple[list[tuple[str, TaskOptions]], str | None]] = [
    ([("a", {}), ("b", {"labels": {"x": "y"}, "max_attempts": 2})], None),
    ([("a", {"key": "k"}), ("a", {"key": "k"}), ("b", {"key": "k"})], None),
    ([(each, {"key": "k", "key_mode": "replace"}) for each in "ab"], None),
    ([(each, {"key": "k", "key_mode": "untilEnded"}) for each in "ab"], None),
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

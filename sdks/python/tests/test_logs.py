"""The logs of tasks. The conformance scenarios test when a worker sends them."""

import asyncio
import logging
import re
import threading
from collections.abc import Iterator

import pytest
from harness import IS_TIMED, LONGEST, PASS, Run, Treatment, problem

from codeq import Codeq, Job, LogHandler, current_job
from codeq.logs import HEAD_BYTES, TAIL_BYTES, LogBuffer, Piece


def texts(app: Codeq, task: str) -> list[str]:
    """Returns the logs of a task without their times."""
    return [re.sub(r"(?m)^\d\d:\d\d:\d\d\.\d{3} ", "", log.text) for log in app.logs(task).logs]


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    handler, logger = LogHandler(), logging.getLogger("orders")
    logger.setLevel(logging.INFO)
    logging.getLogger().addHandler(handler)
    yield logger
    logging.getLogger().removeHandler(handler)


@pytest.mark.parametrize("size", [1, 33, 1365, 4096, 9000])
@pytest.mark.parametrize("sent_after", [0, 1, 50])
def test_a_buffer_keeps_both_ends_with_their_offsets(size: int, sent_after: int) -> None:
    buffer, whole, sent = LogBuffer(), b"", 0
    for number in range(100):
        if number == sent_after:
            buffer.forget(sent := len(whole))
            assert buffer.pieces() == []
        whole += (line := f"{number}{'€' * size}\n".encode())
        buffer.add(line)
        pieces = buffer.pieces()
        assert all(whole[piece.offset : piece.end].decode() == piece.content.decode() for piece in pieces)
        assert pieces[-1].end == len(whole)
        kept = sum(len(piece.content) for piece in pieces)
        most = min(len(whole) - sent, max(HEAD_BYTES - sent, 0) + TAIL_BYTES)
        assert most - 4 <= kept <= most


def test_a_buffer_keeps_the_lines_that_arrive_during_a_request() -> None:
    buffer = LogBuffer()
    buffer.add(b"first\n")
    [sent] = buffer.pieces()
    buffer.add(b"second\n")
    buffer.forget(sent.end)
    assert buffer.pieces() == [Piece(6, b"second\n")]


def test_the_handler_of_logging_finds_the_task(app: Codeq, logger: logging.Logger) -> None:
    both_run = threading.Barrier(2)

    @app.task("logs.thread", max_attempts=1)
    def charge(order: int) -> None:
        both_run.wait(LONGEST)
        logger.info("charging %d", order)
        raise KeyError(order)

    @app.task("logs.async")
    async def ship() -> None:
        await asyncio.to_thread(logger.warning, "no %s", "label")

    @app.task_many("logs.many", size=2, linger=50)
    def index(words: list[str]) -> None:
        logger.info("indexing")
        for job, word in zip(current_job().group, words, strict=True):
            job.log(word)

    tasks = [charge.create(1), charge.create(2), ship.create(), index.create("a"), index.create("b")]
    with app.worker(instance="logs-1"):
        logger.info("not in a task")
        assert all(app.wait(task.id, LONGEST).has_ended for task in tasks)
    expected = ["INFO orders: charging 1\n", "INFO orders: charging 2\n", "WARNING orders: no label\n"]
    expected += ["INFO orders: indexing\na\n", "INFO orders: indexing\nb\n"]
    assert [texts(app, task.id) for task in tasks] == [[text] for text in expected]
    assert app.get(tasks[0].id).has_logs
    assert [(log.attempt, log.instance) for log in app.logs(tasks[0].id).logs] == [(1, "logs-1")]
    assert [entry.instance for entry in app.history(tasks[0].id) if entry.type == "dead"] == ["logs-1"]


def test_refused_logs_cause_one_warning(servers: Run, caplog: pytest.LogCaptureFixture) -> None:
    with servers.scene("refused-logs"):
        app = Codeq(servers.proxy(servers.server, lambda call: problem(403, "missing_scope") if call.is_log() else PASS).url)
        talk = app.task("logs.refused")(lambda: current_job().log("hello"))
        with app.worker():
            assert [app.wait(talk.create().id, LONGEST).state for _ in range(3)] == ["COMPLETED"] * 3
    assert caplog.text.count("cannot store its log") == 1


def test_an_unanswered_log_leaves_time_for_the_outcome(servers: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.attempts.LOG_ANSWER", 600)
    monkeypatch.setattr("codeq.worker.attempt.FINISH_MAX", 600)
    with servers.scene("slow-logs"):
        app = Codeq(servers.proxy(servers.server, lambda call: Treatment(delay=600) if call.is_log() else PASS).url)
        talk = app.task("logs.slow", attempt_timeout=6 if IS_TIMED else 16, max_attempts=1)(lambda: current_job().log("hello"))
        with app.worker():
            assert app.wait(talk.create().id, LONGEST).state == "COMPLETED"


def test_the_test_mode_keeps_logs() -> None:
    class Unreadable:
        def __str__(self) -> str:
            raise RuntimeError

    app = Codeq()
    jobs: list[Job] = []

    @app.task(max_attempts=2)
    def talk() -> None:
        jobs.append(job := current_job())
        for text in ("ends\n", "\udcff", Unreadable()) if job.attempt == 1 else ["x" * 20_000]:
            job.log(text)
        raise KeyError

    with app.testing() as server:
        talk.create()
        [task] = server.run()
        jobs[0].log("too late")
        first, second = texts(app, task.id)
        omitted = 20_014 - HEAD_BYTES - TAIL_BYTES
        assert task.has_logs
        assert first == "ends\n\\udcff\n(Unreadable has no readable text)\n"
        assert f"x\n... {omitted} bytes are missing ...\nx" in second
        assert [log.omitted_bytes for log in app.logs(task.id).logs] == [0, omitted]

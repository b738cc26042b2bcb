"""No function loses another task or ends the worker, and each failure is reported and logged with its cause."""

import asyncio
import functools
import logging
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from harness import IS_TIMED, LONGEST, Server, expect_timely, until

from codeq import Codeq, Event, Fail, Interruption, LeaseLengths, Policy, Retry, current_job
from codeq.worker import Settings, leases, threads

SOURCES = str(Path(__file__).parents[1] / "src")


@dataclass
class Positive:
    number: int

    def __post_init__(self) -> None:
        if self.number < 0:
            raise ValueError("negative")


def missing_key() -> None:
    raise KeyError("customer")


def unknown_hint(value: Unknown) -> None: ...  # type: ignore[name-defined] # noqa: F821
def checked(value: Positive) -> None: ...


def odd_file() -> None:
    raise OSError(os.fsdecode(b"caf\xe9"))


def huge() -> str:
    return "x" * (30 << 20)


def endless_delay() -> None:
    raise Retry(after=float("inf"))


def long_delay() -> None:
    raise Retry("the file is locked", after=1e18)


def past_delay() -> None:
    raise Retry("the file was locked", after=-5)


class Busy(Retry):
    def __init__(self) -> None:
        """Does not call the constructor of `Retry`."""


def own_retry() -> None:
    raise Busy


def odd_artifact() -> None:
    current_job().attach(os.fsdecode(b"caf\xe9"), b"")
    raise Fail("with a file")


async def leave() -> None:
    sys.exit(0)


async def leave_in_a_task() -> None:
    await asyncio.gather(leave())


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (missing_key, "KeyError: 'customer'"),
        (unknown_hint, "name 'Unknown' is not defined"),
        (checked, "invalid payload: payload is invalid: negative"),
        (odd_file, "OSError: caf\\udce9"),
        (huge, "result_too_large"),
        (endless_delay, "invalid delay inf"),
        (long_delay, "invalid delay 1e+18 s, the maximum is 3650 days: the file is locked"),
        (past_delay, "the file was locked"),
        (own_retry, "no reason given"),
        (odd_artifact, "UnicodeEncodeError"),
        (leave, "SystemExit: 0"),
        (leave_in_a_task, "SystemExit: 0"),
    ],
)
def test_the_cause_reaches_the_task_the_log_and_the_hooks(
    app: Codeq, caplog: pytest.LogCaptureFixture, function: Callable[..., Any], error: str
) -> None:
    queue = f"python.cause.{function.__name__}"
    app.task(queue)(function)
    events: list[Event] = []
    app.on_event(events.append)
    with app.worker() as worker:
        assert error in str(app.wait(app.create(queue, {"number": -1}, max_attempts=1).id, LONGEST).error)
        assert not worker.has_ended
    [record] = [record for record in caplog.records if error in record.getMessage()]
    assert record.levelno == logging.ERROR
    assert record.exc_info or function is huge
    assert [(event.kind, isinstance(event.error, BaseException)) for event in events] == [("failed", True)]


def test_a_plain_decorator_over_a_coroutine(app: Codeq) -> None:
    async def inner() -> int:
        await current_job().aprogress(33.3)
        return current_job().attempt

    task = app.task("python.decorated")(functools.wraps(inner)(lambda: inner()))  # noqa: PLW0108
    with app.worker():
        handle = task.create()
        assert handle.result(LONGEST) == 1
    assert app.get(handle.id).progress == 33


def test_leases_are_extended_at_the_granted_length(app: Codeq) -> None:
    app.queues.set_policy("python.granted", POLICY)

    @app.task("python.granted")
    def slow() -> object:
        return current_job().wait(4)

    # A stall can cost an attempt. Without extensions, each attempt fails.
    with app.worker(lease=60) as worker:
        assert slow.call() is None
    expect_timely(worker.summary.lost == 0, "a lease is lost")


POLICY = Policy(max_attempts=5, priority_tiers=[0], dead_letter_topic_ref="dead", lease=LeaseLengths(max_seconds=2))


def hang_until_dead(app: Codeq, queue: str, limit: float, attempts: int) -> list[object]:
    """Runs a coroutine that never returns. Returns its starts and its interruptions."""
    seen: list[object] = []

    @app.task(queue, attempt_timeout=limit, max_attempts=attempts)
    async def hang() -> None:
        seen.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            seen.append(current_job().interruption)

    with app.worker():
        assert app.wait(hang.create().id, LONGEST).state == "DEAD"
    return seen


def test_a_coroutine_is_cancelled_at_the_time_limit_of_its_task(app: Codeq) -> None:
    seen = hang_until_dead(app, "python.limit", limit=1 if IS_TIMED else 5, attempts=2)
    assert seen == ["started", Interruption.TIMED_OUT] * 2


def test_a_late_extension_does_not_hide_the_time_limit(app: Codeq, monkeypatch: pytest.MonkeyPatch) -> None:
    async def unanswered(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(leases.Leases, "_extend", unanswered)
    # Nine tenths of the lease are over before the time limit is reached.
    seen = hang_until_dead(app, "python.late_extension", limit=9, attempts=1)
    assert seen == ["started", Interruption.TIMED_OUT]


def test_hung_threads_free_their_slots_up_to_a_limit(
    app: Codeq, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(threads, "ABANDONED_MAX", 2)
    end = threading.Event()

    @app.task("python.hung", max_attempts=1)
    def hang() -> None:
        end.wait()

    with app.worker(slots=1, time_limit=0.2):
        for _ in range(3):
            assert "time limit of 0.2 s" in str(app.wait(hang.create().id, LONGEST).error)
        assert "keeps its slot, as 2 others hang" in caplog.text
        until(lambda: caplog.text.count("the worker no longer waits for it") == 2, "a warning for each abandoned thread")
        waiting = hang.create()
        assert app.get(waiting.id).state == "READY"
        end.set()
        assert waiting.result(LONGEST) is None


def test_a_worker_has_any_number_of_queues_and_a_name(app: Codeq) -> None:
    functions = [app.task(f"python.many-{number}")(lambda: 1) for number in range(250)]
    with app.worker(slots=1):
        assert [functions[number].call() for number in (249, 0, 100)] == [1, 1, 1]
        [worker] = app.workers()
    assert str(worker.agent).startswith("codeq-python/")
    assert str(worker.agent).endswith("slots/1")


def test_workers_with_one_token_are_different_consumers(app: Codeq) -> None:
    end = threading.Event()
    task = app.task("python.consumers")(lambda: end.wait(LONGEST))
    with app.worker(slots=1), app.worker(slots=1, instance="other"):
        for _ in range(2):
            task.create()
        until(lambda: app.queues.get(task.queue).consumers == 2, "the server counts two consumers")
        end.set()
    assert Settings().instance_name().endswith(f":{os.getpid()}")


def test_a_failing_hook_does_not_disturb_the_worker(app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    app.on_event(lambda _: 1 / 0)
    task = app.task("python.hook")(lambda: 1)
    with app.worker() as worker:
        assert [task.call(), task.call()] == [1, 1]
    assert worker.summary.completed == 2
    assert "a hook failed for the event completed" in caplog.text


PROGRAM = """
import multiprocessing, time
import django
from django.conf import settings

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "store.sqlite"}})
django.setup()
from asgiref.sync import sync_to_async
from django.db import connection
from codeq import Codeq

app = Codeq()

@app.task("python.program.fork")
def fork() -> int:
    process = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
    process.start()
    process.terminate()
    process.join()
    return process.exitcode

@app.task("python.program.query")
def query() -> None:
    connection.cursor().execute("select 1")
    connection.connection.close()

@app.task("python.program.aquery")
async def aquery() -> None:
    await sync_to_async(query.function)()

@app.task("python.program.fail")
def fail() -> None:
    raise KeyError("customer")

app.work(slots=1)
"""


def test_a_program_that_calls_work(server: Server, app: Codeq) -> None:
    """Its forked children can be terminated, Django recovers from cut connections, and failures are printed."""

    def run(name: str) -> Any:
        return app.wait(app.create(f"python.program.{name}", {}, max_attempts=1).id, LONGEST)

    command = [sys.executable, "-c", PROGRAM]
    environment = {"CODEQ_ENDPOINTS": server.url, "PYTHONPATH": SOURCES}
    with subprocess.Popen(command, cwd=server.log.parent, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert run("fork").result == {"value": -15}
            assert [run(name).error for name in ("query", "query", "aquery", "aquery")] == [None] * 4
            until(lambda: run("fail").state == "DEAD", "the task is dead")
        finally:
            process.terminate()
        assert "in fail\nKeyError: 'customer'" in process.communicate()[1].replace('    raise KeyError("customer")\n', "")
    assert process.returncode == 0


def test_an_error_during_the_import_has_its_traceback(tmp_path: Path) -> None:
    (tmp_path / "tasks.py").write_text("int('x')")
    command = [sys.executable, "-m", "codeq", "worker", "tasks:app"]
    done = subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": SOURCES}, capture_output=True, text=True, check=False)
    assert (done.returncode, 'tasks.py", line 1' in done.stderr) == (1, True)

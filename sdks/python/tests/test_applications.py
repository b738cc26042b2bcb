"""Debouncing, fan-in, progress and stops. The conformance scenarios cover their main paths with a server."""

import contextlib
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness import LONGEST, Server, until

from codeq import Codeq, Fail, Interruption, KeyMode, MissingResult, NewTask, Release, current_job
from codeq.job import Stopped


@pytest.fixture(params=["server", "memory"])
def place(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@contextlib.contextmanager
def working(app: Codeq, place: str) -> Iterator[None]:
    """Processes tasks with the real server or in the test mode."""
    with app.worker() if place == "server" else app.testing():
        yield


@pytest.mark.parametrize(("mode", "expected"), [("debounce", [1, 3]), ("replace", [1])])
def test_changes_while_a_task_runs(app: Codeq, place: str, mode: KeyMode, expected: list[int]) -> None:
    queue, created = f"python.{mode}-{place}", []
    ran: list[int] = []

    @app.task(queue, key="document", key_mode=mode)
    def index(version: int) -> None:
        if version == 1:
            created.extend([index.create(2), index.create(3)])
            with contextlib.suppress(TimeoutError):
                app.wait(created[-1].id, 0.2)  # It would run now if it could overlap.
        ran.append(version)

    with working(app, place):
        index.create(1).result()
        created[-1].result()
    assert ran == expected
    assert [warning.field for warning in created[-1].warnings] == (["payload"] if mode == "replace" else [])


def test_a_mode_without_a_key_warns_once(app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    app.create("python.keyless", 1, key_mode="window")
    assert len({app.create("python.keyless", 1, key_mode="untilEnded").id for _ in range(3)}) == 3
    assert ["'untilEnded' has no effect without a key" in message for message in caplog.messages] == [True]


def test_a_fan_in_reads_its_parts(app: Codeq, place: str) -> None:
    @app.task("python.fan-part")
    def part(amount: int) -> int:
        if not amount:
            raise Fail("no amount")
        return amount

    @app.task("python.fan-plan")
    def plan() -> None:
        current_job().add_tasks([part.prepare(10), part.prepare(0)])

    @app.task("python.fan-total")
    def total() -> list[Any]:
        good, bad = current_job().batch_results(queue=part.queue)
        with pytest.raises(MissingResult, match=r"task number 3 of the batch \(queue python.fan-part\).*FAILED \(no amount\)"):
            bad.require_value()
        return [good.require_value(), bad.value, bad.queue, bad.parent, len(list(current_job().batch_results()))]

    with working(app, place):
        batch = app.batches.create([total.prepare().after_all(if_failed="run"), plan.prepare()])

        def has_ended() -> bool:
            for member in app.batches.tasks(batch.id):
                if member.task_id:
                    app.wait(member.task_id, LONGEST)
            return app.batches.get(batch.id).state == "FAILED"

        until(has_ended, "the batch ends")
        final = app.wait(next(iter(app.batches.tasks(batch.id))).task_id or "")
    assert final.result == {"value": [10, None, part.queue, 1, 3]}, final.error


def test_an_empty_filter_by_queue_is_refused(app: Codeq) -> None:
    with pytest.raises(ValueError, match="is empty"):
        app.batches.results("batch", queue=[])


def test_a_superseded_declaration_warns(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    def declare(cron: str) -> bool:
        app = Codeq(server.url)
        app.schedules.declare("nightly", NewTask("python.rollback", 1), cron=cron)
        return app.schedules.set_owned("python-rollback").in_effect

    assert (declare("0 2 1 1 *"), declare("* 2 1 1 *"), caplog.messages) == (True, True, [])
    assert not declare("0 2 1 1 *")
    assert "the schedules of python-rollback are unchanged" in caplog.text


def test_a_progress_report_notices_a_cancellation(app: Codeq, place: str) -> None:
    seen, finished = [], threading.Event()

    @app.task("python.progress-cancel")
    def export() -> None:
        job = current_job()
        job.progress(1)
        seen.append(job.interruption)
        app.cancel(job.id)
        job.progress(2)
        seen.append(job.interruption)
        finished.set()

    with working(app, place):
        app.wait(export.create().id, LONGEST)
        assert finished.wait(LONGEST)
    assert seen == [None, Interruption.CANCELLED]


@pytest.mark.parametrize(("ending", "expected"), [(Release, ("READY", 0)), (Stopped, ("DEAD", 1))])
def test_only_a_release_by_the_function_does_not_count(app: Codeq, ending: type[Release], expected: tuple[str, int]) -> None:
    """`Stopped` ends a coroutine of Django's tasks."""
    started = threading.Event()

    @app.task(f"python.counted-{ending.__name__}", max_attempts=1)
    def wait() -> None:
        started.set()
        current_job().wait(LONGEST)
        raise ending

    task = wait.create()
    with app.worker(count_interrupted=True, drain=0, stop=LONGEST):
        assert started.wait(LONGEST)
    assert (app.get(task.id).state, app.get(task.id).attempts) == expected


def test_the_command_counts_an_attempt_that_it_aborts(server: Server, app: Codeq, tmp_path: Path) -> None:
    queue, started = "python.counted-command", tmp_path / "started"
    (tmp_path / "hanging.py").write_text(
        f"import pathlib, time, codeq\napp = codeq.Codeq({server.url!r})\n"
        f"@app.task({queue!r})\ndef hang():\n    pathlib.Path({str(started)!r}).touch()\n    time.sleep(3600)\n"
    )
    task = app.create(queue, {}, max_attempts=1)
    flags = ["--processes", "1", "--drain", "0", "--stop", "0", "--count-interrupted"]
    with subprocess.Popen([sys.executable, "-m", "codeq", "worker", "hanging:app", *flags], cwd=tmp_path) as worker:
        try:
            until(started.exists, "the function starts")
        finally:
            worker.terminate()
    found = app.get(task.id)
    assert (worker.returncode, found.state, found.error) == (0, "DEAD", "the worker has stopped before the function finished")

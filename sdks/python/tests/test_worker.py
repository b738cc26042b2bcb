"""Workers with a server. The conformance scenarios test what all SDKs have in common; these tests are about Python."""

import asyncio
import subprocess
import sys
import threading
from datetime import timedelta
from pathlib import Path

import pytest
from harness import LONGEST, Server, until

from codeq import Backoff, Codeq, Interruption, Refused, Release, TaskFailed, current_job

PROGRAM = """
import time
from codeq import Codeq, current_job

app = Codeq()

@app.task("{queue}")
def sleep(seconds: float) -> dict:
    print("started", flush=True)
    return {{"interruption": current_job().wait(seconds)}}
"""


def test_functions_in_threads_and_coroutines(app: Codeq) -> None:
    names: list[str] = []

    @app.task("python.thread")
    def thread(number: int) -> int:
        names.append(threading.current_thread().name)
        return number + 1

    @app.task("python.coroutine")
    async def coroutine(number: int) -> int:
        await asyncio.sleep(0.01)
        return number + 2

    @app.task("python.exit", max_attempts=1)
    def leave() -> None:
        sys.exit("enough")

    worker = app.worker(slots=4)
    with worker:
        assert [thread.call(1), coroutine.call(1)] == [2, 3]
        with pytest.raises(TaskFailed, match="SystemExit"):
            leave.call()
        with pytest.raises(TaskFailed, match="payload lacks the member 'number'"):
            app.create("python.thread", {}).result()
    assert names[0].startswith("codeq-")
    assert (worker.summary.completed, worker.summary.failed) == (2, 2)


def test_a_result_that_is_too_large_fails_the_task(app: Codeq) -> None:
    @app.task("python.large")
    def large() -> str:
        return "x" * (2 << 20)

    with app.worker(), pytest.raises(TaskFailed, match="result_too_large"):
        large.call()


def test_the_server_gets_the_options_of_a_task(app: Codeq) -> None:
    task = app.create(
        "python.options",
        {},
        key="k",
        key_mode="untilEnded",
        ordering_key="order-7",
        fairness_key="acme",
        backoff=Backoff("fixed", base=timedelta(minutes=1)),
        expires_in=3600,
        attempt_timeout=timedelta(minutes=5),
        labels={"customer": "7"},
    ).task
    shown = app.request("GET", f"/v1/codeq/tasks/{task.id}")
    assert (shown["idempotencyMode"], shown["orderingKey"], shown["fairnessKey"]) == ("untilEnded", "order-7", "acme")
    assert (shown["retry"], shown["attemptTimeoutSeconds"]) == ({"policy": "fixed", "baseSeconds": 60}, 300)
    assert task.labels == {"customer": "7"}
    assert task.expires_at == task.created_at + timedelta(hours=1)
    with pytest.raises(Refused, match="expiresAt must be later"):
        app.create("python.options", {}, expires_at=task.created_at)


def test_a_handler_reports_progress_and_returns_its_task_for_later(app: Codeq) -> None:
    @app.task("python.later")
    async def later() -> int:
        job = current_job()
        if job.task.progress is None:
            await job.aprogress(40, "half")
            raise Release(after=0.2)
        assert job.task.progress_text == "half"
        await asyncio.to_thread(job.progress, 80)
        return job.attempt

    worker = app.worker()
    with worker:
        task = later.create()
        assert task.result(LONGEST) == 1
    assert worker.summary.released == 1
    assert app.get(task.id).progress == 80


def test_a_coroutine_that_ignores_its_end_is_cancelled_and_its_task_returned(app: Codeq) -> None:
    seen: list[object] = []

    @app.task("python.stubborn")
    async def stubborn() -> None:
        try:
            seen.append("started")
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            seen.append(current_job().interruption)
            raise

    task = stubborn.create()
    worker = app.worker(drain=0, stop=0.2)
    with worker:
        until(lambda: seen, "the coroutine runs")
    assert seen == ["started", Interruption.STOPPING]
    assert worker.summary.released == 1
    assert app.get(task.id).state == "READY"


def test_a_worker_in_the_event_loop_of_an_application(app: Codeq) -> None:
    @app.task("python.loop")
    async def add(a: int, b: int) -> int:
        return a + b

    async def serve() -> int:
        worker = app.worker()
        running = asyncio.create_task(worker.arun())
        total = await add.acall(a=1, b=2)
        worker.stop()
        await running
        return total

    assert asyncio.run(serve()) == 3


@pytest.mark.parametrize(("signals", "state"), [(1, "COMPLETED"), (2, "READY")])
def test_the_worker_process_handles_signals(server: Server, tmp_path: Path, signals: int, state: str) -> None:
    queue = f"python.process-{signals}"
    (tmp_path / "tasks.py").write_text(PROGRAM.format(queue=queue))
    app = Codeq(server.url)
    task = app.create(queue, {"seconds": 2 if signals == 1 else 600})
    with subprocess.Popen(
        [sys.executable, "-m", "codeq", "worker", "tasks:app", "--stop", "600"],
        cwd=tmp_path,
        env={"CODEQ_ENDPOINTS": server.url, "PYTHONPATH": str(Path(__file__).parents[1] / "src")},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout
        assert process.stdout.readline() == "started\n"
        assert process.stderr
        process.terminate()
        assert any("Send the signal again to return them" in line for line in process.stderr)
        if signals == 2:
            process.terminate()
        _, log = process.communicate(timeout=LONGEST)
    assert process.returncode == 0, log
    found = app.get(task.id)
    # A function that returns after it was asked to stop has completed its task.
    assert found.state in (state, "COMPLETED"), log
    if signals == 2:
        assert app.wait(task.id, LONGEST).result == {"interruption": "stopping"}


DJANGO = {
    "settings.py": """
INSTALLED_APPS = ["store"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "store.sqlite"}}
""",
    "store/__init__.py": "",
    "store/models.py": """
from django.db import models

class Order(models.Model):
    customer = models.TextField()
""",
    "store/tasks.py": """
from django.db import connection
from codeq import Codeq
from store.models import Order

app = Codeq()

@app.task("python.django")
def count(customer: str) -> int:
    if "store_order" not in connection.introspection.table_names():
        with connection.schema_editor() as editor:
            editor.create_model(Order)
    Order.objects.create(customer=customer)
    return Order.objects.count()
""",
}


def test_the_worker_process_prepares_django(server: Server, tmp_path: Path) -> None:
    """Models can be imported and used. `CONN_MAX_AGE` is 0, so each task uses a new connection."""
    for name, text in DJANGO.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    app = Codeq(server.url)
    tasks = [app.create("python.django", {"customer": "Ada"}) for _ in range(2)]
    environment = {
        "CODEQ_ENDPOINTS": server.url,
        "DJANGO_SETTINGS_MODULE": "settings",
        "PYTHONPATH": str(Path(__file__).parents[1] / "src"),
    }
    command = [sys.executable, "-m", "codeq", "worker", "store.tasks:app", "--slots", "1"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as process:
        try:
            assert [task.result(LONGEST) for task in tasks] == [{"value": 1}, {"value": 2}]
        finally:
            process.terminate()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["nowhere:app"], "cannot find the module 'nowhere'"),
        (["json:app"], "json:app is not a Codeq application"),
        (["tasks:app", "--queues", "other"], "no task for the queue 'other'"),
        (["tasks:app", "--slots", "0"], "at least one slot"),
    ],
)
def test_the_worker_process_explains_mistakes(tmp_path: Path, arguments: list[str], message: str) -> None:
    (tmp_path / "tasks.py").write_text(PROGRAM.format(queue="q"))
    done = subprocess.run(
        [sys.executable, "-m", "codeq", "worker", *arguments], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert message in done.stderr


def test_a_cancelled_task_loses_its_lease_at_once_if_forced(app: Codeq) -> None:
    seen: list[object] = []

    @app.task("python.force")
    def long() -> None:
        seen.append(current_job().wait(600))

    with app.worker(lease=6) as worker:
        task = long.create()
        until(lambda: app.get(task.id).state == "LEASED", "the task is claimed")
        cancelled = task.cancel("enough", force=True)
        assert (cancelled.state, cancelled.error) == ("CANCELLED", "enough")
        until(lambda: seen, "the function is asked to stop")
    assert seen == [Interruption.LEASE_LOST]
    assert worker.summary.lost == 1


def test_a_refused_worker_raises_the_error(app: Codeq) -> None:
    @app.task("no spaces")
    def never() -> None: ...

    with pytest.raises(Refused, match="invalid_command"), app.worker() as worker:
        until(lambda: worker.has_ended, "the server refuses the worker")

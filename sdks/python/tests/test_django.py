"""The backend for `django.tasks` with a real server, and a worker in this process."""

import asyncio
import tempfile
import threading
import uuid
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import django
import pytest
from django.conf import settings
from django.core.management import CommandError, call_command
from django.db import transaction
from django.tasks import TaskResultStatus, task_backends
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.test import override_settings
from django.utils import timezone
from harness import LONGEST, Run, Server, free_ports, until
from test_tenants import TENANTS, payloads_by_tenant, server_of_tenants

from codeq import Backoff, Codeq, Event, Refused, Unavailable
from codeq.django import AttemptFailed, TaskCancelled, on_commit
from codeq.django.discovery import AnyTask, find
from codeq.django.handler import application, backend_of, queues_of
from codeq.django.payloads import level
from codeq.django.results import AnyResult
from codeq.worker import Worker
from codeq.worker.identity import default_instance

BACKEND = "codeq.django.CodeqBackend"
FOLDER = tempfile.TemporaryDirectory()
settings.configure(
    INSTALLED_APPS=["codeq.django", "chores"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{FOLDER.name}/chores.sqlite"}},
    TASKS={"default": {"BACKEND": BACKEND, "QUEUES": []}},
)
django.setup()

from chores import tasks  # noqa: E402 - `@task` reads the settings


def configured(queues: list[str] | None = None, **options: Any) -> override_settings:
    return override_settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": queues or [], "OPTIONS": options}})


class Queue:
    """A queue of one test."""

    def __init__(self) -> None:
        """Chooses the name."""
        self.name = f"django.{uuid.uuid4().hex}"

    def enqueue(self, task: AnyTask, /, *args: Any, **kwargs: Any) -> AnyResult:
        return task.using(queue_name=self.name).enqueue(*args, **kwargs)

    def worker(self, **options: Any) -> Worker:
        return application("default", [self.name]).worker([self.name], slots=1, **options)

    def finish(self, *results: AnyResult) -> None:
        with self.worker():
            for result in results:
                wait_for(result)


def wait_for(result: AnyResult) -> None:
    backend_of("default").client.wait(result.id, LONGEST)
    result.refresh()


@pytest.fixture
def queue(server: Server) -> Iterator[Queue]:
    of_tasks = {"*": {"max_attempts": 2, "backoff": Backoff("fixed", base=0.01)}, "chores.tasks.flaky": {"max_attempts": 3}}
    tasks.ORDER.clear()
    with configured(ENDPOINTS=[server.url], TASK_OPTIONS=of_tasks):
        yield Queue()


def test_a_result_follows_its_task(queue: Queue) -> None:
    result = queue.enqueue(tasks.echo, 1, (2, 3), task="a name of the payload")
    assert (result.status, result.attempts, result.started_at, result.args) == ("READY", 0, None, [1, [2, 3]])
    assert tasks.echo.get_result(result.id) == result
    queue.finish(result)
    assert result.return_value == [[1, [2, 3]], {"task": "a name of the payload"}]
    assert (result.attempts, result.errors) == (1, [])
    assert result.worker_ids == [default_instance()]
    assert result.enqueued_at and result.started_at and result.last_attempted_at and result.finished_at
    assert result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at


def test_return_values_arrive_unchanged(queue: Queue) -> None:
    values: list[Any] = [None, {}, {"value": 1}, "text", False, [1.5]]
    results = [queue.enqueue(tasks.echo, value) for value in values]
    queue.finish(*results)
    assert [result.return_value for result in results] == values


def test_coroutines_enqueue_run_and_read(queue: Queue) -> None:
    result = asyncio.run(tasks.own_id.using(queue_name=queue.name).aenqueue())
    queue.finish(result)
    read: AnyResult = asyncio.run(tasks.own_id.aget_result(result.id))
    assert read.return_value == result.id


def test_a_coroutine_stops_at_its_time_limit(
    queue: Queue, app: Codeq, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("codeq.worker.threads.CANCEL_WAIT", 600)
    created = app.create(queue.name, {"task": "chores.tasks.hang"}, max_attempts=1)
    with queue.worker(time_limit=0.1):
        assert "time limit" in str(app.wait(created.id, LONGEST).error)
        until(lambda: tasks.ORDER == ["started", "cancelled"], "the coroutine is cancelled")
    assert "still runs" not in caplog.text


@pytest.mark.parametrize("force", [False, True])
def test_a_cancellation_stops_a_coroutine(
    queue: Queue,
    app: Codeq,
    force: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    result = queue.enqueue(tasks.hang)
    with queue.worker(lease=15, drain=0):
        until(lambda: tasks.ORDER, "the coroutine runs")
        app.cancel(result.id, "ordered twice", force=force)
        until(lambda: "cancelled" in tasks.ORDER, "the coroutine is cancelled")
        assert app.wait(result.id, LONGEST).state == "CANCELLED"
    result.refresh()
    assert (result.errors[-1].exception_class, result.errors[-1].traceback) == (TaskCancelled, "ordered twice")
    assert force or "state=FAILED" in caplog.text  # Django logs the status of `task_finished`.


def test_a_stopping_worker_returns_the_task_of_a_coroutine(queue: Queue) -> None:
    result = queue.enqueue(tasks.hang)
    with queue.worker(drain=0, stop=LONGEST):
        until(lambda: tasks.ORDER, "the coroutine runs")
    result.refresh()
    assert (tasks.ORDER, result.status, result.attempts) == (["started", "cancelled"], "READY", 0)


def test_each_failed_attempt_has_its_error(queue: Queue) -> None:
    recovered, dead = queue.enqueue(tasks.flaky, 2), queue.enqueue(tasks.flaky, 3)
    queue.finish(recovered, dead)
    assert recovered.return_value == [recovered.id, 3, 2]
    assert recovered.worker_ids == dead.worker_ids == [default_instance()] * 3
    assert (dead.status, dead.attempts, len(recovered.errors)) == ("FAILED", 3, 2)
    assert [error.exception_class for error in dead.errors] == [ValueError] * 3
    assert [error.traceback.splitlines()[-1] for error in dead.errors] == [f"ValueError: attempt {n}" for n in (1, 2, 3)]
    backend_of("default").client.redrive(dead.id)
    dead.refresh()
    assert (dead.is_finished, dead.attempts, dead.errors, dead.started_at) == (False, 0, [], None)


def test_outcomes_without_a_retry(queue: Queue) -> None:
    given_up, no_json, released = (queue.enqueue(each) for each in (tasks.give_up, tasks.no_json, tasks.release_once))
    queue.finish(given_up, no_json, released)
    assert [(error.exception_class, error.traceback) for error in given_up.errors] == [(AttemptFailed, "no such order")]
    assert [error.exception_class for error in no_json.errors] == [TypeError]
    assert (released.status, released.attempts, released.errors) == ("SUCCESSFUL", 1, [])


def test_an_expired_lease_and_a_cancellation_are_errors(queue: Queue, app: Codeq) -> None:
    result = queue.enqueue(tasks.echo)
    app.request("POST", "/v1/codeq/tasks/claim", {"commands": [queue.name], "leaseSeconds": 0.5})
    until(lambda: app.get(result.id).state != "LEASED", "the lease has expired")
    app.cancel(result.id, "ordered twice")
    result.refresh()
    assert result.status == "FAILED"
    assert [error.exception_class for error in result.errors] == [AttemptFailed, TaskCancelled]
    assert result.errors[1].traceback == "ordered twice"
    assert result.worker_ids == ["unknown"]


def test_a_running_task(queue: Queue) -> None:
    result = queue.enqueue(tasks.wait_at_gate)
    with queue.worker():
        try:
            until(lambda: tasks.wait_at_gate.get_result(result.id).status == TaskResultStatus.RUNNING, "the task runs")
            result.refresh()
        finally:
            tasks.GATE.set()
    assert (result.attempts, result.finished_at, result.errors) == (1, None, [])
    assert result.started_at
    assert result.worker_ids == [default_instance()]


def test_priorities_order_the_tasks(queue: Queue) -> None:
    priorities = [-100, -10, -2, -1, 0, 1, 2, 10, 50, 100]
    assert [level(priority) for priority in priorities] == list(range(10))
    results = [queue.enqueue(tasks.echo.using(priority=priority), priority) for priority in priorities]
    queue.finish(*results)
    assert [(priority,) for priority in reversed(priorities)] == tasks.ORDER
    assert tasks.echo.get_result(results[1].id).task.priority == -10


@pytest.mark.parametrize("use_tz", [True, False])
def test_run_after_delays_the_task(queue: Queue, app: Codeq, use_tz: bool) -> None:
    with override_settings(USE_TZ=use_tz, TIME_ZONE="Asia/Tokyo"):
        later = timezone.now().replace(microsecond=0) + timedelta(hours=1)
        result = tasks.echo.get_result(queue.enqueue(tasks.echo.using(run_after=later)).id)
        assert (app.get(result.id).state, app.get(result.id).run_at) == ("DELAYED", later.astimezone())
        assert (result.status, result.task.run_after) == ("READY", later)
        assert result.enqueued_at and timedelta(0) < later - result.enqueued_at < timedelta(hours=2)


def test_signals_report_each_attempt(queue: Queue) -> None:
    seen = []

    def note(signal: object, task_result: AnyResult, **_: object) -> None:
        seen.append((signal, task_result.status))
        if signal is task_finished:
            raise RuntimeError("a broken receiver")

    for signal in (task_enqueued, task_started, task_finished):
        signal.connect(note)
    try:
        recovered = queue.enqueue(tasks.flaky, 1)
        queue.finish(recovered)
        queue.finish(queue.enqueue(tasks.give_up))
    finally:
        for signal in (task_enqueued, task_started, task_finished):
            signal.disconnect(note)
    enqueued, started = (task_enqueued, "READY"), (task_started, "RUNNING")
    assert seen[:5] == [enqueued, started, (task_finished, "READY"), started, (task_finished, "SUCCESSFUL")]
    assert seen[5:] == [enqueued, started, (task_finished, "FAILED")]
    assert recovered.status == "SUCCESSFUL"


def test_a_lost_database_connection_fails_one_attempt(queue: Queue) -> None:
    result = queue.enqueue(tasks.lose_connection)
    queue.finish(result)
    assert result.return_value == 2
    assert result.errors[0].exception_class_path == "django.db.utils.ProgrammingError"


def test_on_commit_waits_for_the_commit(queue: Queue, app: Codeq) -> None:
    echo, items = on_commit(tasks.echo.using(queue_name=queue.name)), ["committed"]

    def created() -> list[Any]:
        return [task.payload["args"] for task in app.find(queue=queue.name, with_data=True, order="created")]

    with transaction.atomic():
        echo.enqueue(items)
        items.append("changed later")
        with pytest.raises(TypeError, match="Unsupported type"), transaction.atomic():
            echo.enqueue("rolled back")
            echo.enqueue(object())
        assert created() == []
    echo.enqueue("outside")
    assert created() == [[["committed"]], ["outside"]]


def test_on_commit_keeps_the_tenant_of_the_call(servers: Run) -> None:
    local = threading.local()
    with servers.scene("tenants"):
        server = server_of_tenants(servers)
        with configured(ENDPOINTS=server.url, TOKEN=lambda: local.tenant), transaction.atomic():
            # The server refuses the first token. That task must not get the token that the thread has at the commit.
            for local.tenant in ["refused", *TENANTS]:
                on_commit(tasks.echo).enqueue(local.tenant)
        assert [[each["args"] for each in own] for own in payloads_by_tenant(server, "default")] == [[[name]] for name in TENANTS]


def test_an_error_after_the_commit_loses_one_task(queue: Queue, app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    task, oversized = tasks.echo.using(queue_name=queue.name), "x" * (1 << 20)
    with transaction.atomic():
        for value in ("before", oversized, "after"):
            on_commit(task).enqueue(value)
        transaction.on_commit(lambda: task.enqueue("another callback"))
    created = app.find(queue=queue.name, with_data=True, order="created")
    assert [each.payload["args"] for each in created] == [["before"], ["after"], ["another callback"]]
    [record] = [each for each in caplog.records if each.levelname == "ERROR"]
    assert record.name == "codeq" and "chores.tasks.echo" in record.message and "too_large" in record.message
    with pytest.raises(Refused):  # Outside of a transaction, the caller gets the error.
        on_commit(task).enqueue(oversized)


def test_payloads_of_other_producers(queue: Queue, app: Codeq) -> None:
    payloads = [{"task": "chores.tasks.renamed"}, {"task": "chores.tasks.plain"}, {"task": "chores.tasks.echo", "args": 1}, 7]
    created = [app.create(queue.name, payload, max_attempts=2) for payload in payloads]
    with queue.worker():
        ended = [app.wait(each.id, LONGEST) for each in created]
    assert [task.state for task in ended] == ["COMPLETED", "DEAD", "FAILED", "FAILED"]
    assert "has no task 'plain'" in str(ended[1].error)
    assert tasks.ORDER == []
    assert tasks.other_name.get_result(created[0].id).return_value == "found"
    for unknown in (created[3].id, "", "123"):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(unknown)


@pytest.mark.parametrize("path", ["echo", ".tasks.echo", "chores.__main__.echo", "chores.missing.echo", "chores.tasks.GATE"])
def test_invalid_paths(path: str) -> None:
    with pytest.raises(InvalidTask):
        find(path)


def test_enqueue_raises_without_a_server() -> None:
    with configured(ENDPOINTS=f"http://127.0.0.1:{free_ports(1)[0]}", RETRY_FOR=0), pytest.raises(Unavailable):
        tasks.echo.enqueue()


@pytest.mark.parametrize("names", [("TOKEN", "WORKER_TOKEN_FILE"), ("TOKEN_FILE", "WORKER_TOKEN")])
def test_a_worker_has_its_own_token(servers: Run, names: tuple[str, str]) -> None:
    rights = {"scopes": ["codeq:claim", "codeq:heartbeat", "codeq:result"], "eventTypes": ["*"]}
    flags = []
    tokens: dict[str, Any] = {}
    for role, name in zip(("producer", "worker"), names, strict=True):
        token = f"the-token-of-the-{role}"
        tokens[name] = servers.file(f"django-{role}", token) if name.endswith("_FILE") else token
        account = {"token": token, "subject": role, "raw": {"tenantId": "shop"}} | (rights if role == "worker" else {})
        flags += [f"--auth-{role}-provider=static", f"--auth-{role}-config-file={servers.file(role, account)}"]
    with servers.scene("tokens"), configured(ENDPOINTS=servers.own_server(*flags).url, **tokens):
        queue = Queue()
        events: list[Event] = []
        backend_of("default").client.on_event(events.append)
        parent = queue.enqueue(tasks.enqueue_echo, "from a task")
        # A worker that stopped between the two tasks could have to return the second.
        with queue.worker():
            wait_for(parent)
            child: AnyResult = tasks.echo.get_result(parent.return_value)
            wait_for(child)
    assert child.return_value == "from a task"
    assert [event.kind for event in events] == ["completed", "completed"]


def test_threads_share_the_client(queue: Queue) -> None:
    clients = []
    thread = threading.Thread(target=lambda: clients.append(backend_of("default").client))
    thread.start()
    thread.join()
    assert clients == [backend_of("default").client]


def test_the_queues_of_a_worker() -> None:
    assert queues_of("default", None) == ["chores.slow", "default"]
    with configured(["mail", "video"]):
        assert (queues_of("default", None), queues_of("default", ["video"])) == (["mail", "video"], ["video"])


@pytest.mark.parametrize(
    ("flag", "text"),
    [("--queues=other", "no queue 'other'"), ("--backend=other", "'other' doesn't exist"), ("--slots=0", "at least one slot")],
)
def test_the_command_refuses_invalid_flags(flag: str, text: str) -> None:
    with configured(["mail"]), pytest.raises(CommandError, match=text) as raised:
        call_command("codeq_worker", flag, verbosity=0)
    assert raised.value.returncode == 2


def messages() -> dict[str | None, str]:
    return {message.id: message.msg for message in task_backends["default"].check()}


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"ENDPOINT": "x"}, "unknown option 'ENDPOINT'"),
        ({"ENDPOINTS": "ftp://x"}, "ftp://x"),
        ({"TIMEOUT": "5"}, "invalid TIMEOUT"),
        ({"TASK_OPTIONS": {"max_attempts": 3}}, "invalid TASK_OPTIONS"),
        ({"TASK_OPTIONS": {"*": {"key": "a"}}}, "unknown option 'key'"),
        ({"TASK_OPTIONS": {7: {}}}, "invalid TASK_OPTIONS"),
        ({"ENDPOINTS": [8080]}, "invalid ENDPOINTS"),
        ({"TOKEN": b"secret"}, "invalid TOKEN; use a string"),
        ({"TOKEN": "secret", "TOKEN_FILE": "token"}, "set either TOKEN or TOKEN_FILE"),
        ({"WORKER_TOKEN": "secret", "WORKER_TOKEN_FILE": "token"}, "set either WORKER_TOKEN or WORKER_TOKEN_FILE"),
        ({"WORKER_TOKEN": "secret\n"}, "not allowed in a header"),
        ({"TOKEN_FILE": 7}, "invalid TOKEN_FILE"),
        ({"TIMEOUT": 0}, "invalid TIMEOUT 0"),
        ({"TIMEOUT": True}, "invalid TIMEOUT True"),
        ({"RETRY_FOR": -1}, "invalid RETRY_FOR -1"),
        ({"SSL_CONTEXT": "ca.pem"}, "invalid SSL_CONTEXT"),
        ({"PROXY": {"http": "secret"}}, "invalid PROXY"),
    ],
)
def test_checks_of_the_options(options: dict[str, Any], text: str) -> None:
    with configured(**options):
        message = messages()["codeq.E001"]
    assert text in message
    assert "secret" not in message


def test_the_options_must_be_a_mapping() -> None:
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": [], "OPTIONS": None}}):
        assert "OPTIONS must be a dictionary" in messages()["codeq.E001"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("max_attempts", "3"),
        ("max_attempts", 0),
        ("backoff", 5),
        ("backoff", Backoff("quadratic")),  # type: ignore[arg-type]
        ("backoff", Backoff(base=-1)),
        ("backoff", Backoff(max=timedelta(days=8))),
        ("attempt_timeout", "30s"),
        ("attempt_timeout", 0.5),
        ("expires_in", timedelta(0)),
        ("expires_in", float("inf")),
        ("ordering_key", 7),
        ("fairness_key", "ä" * 65),
        ("labels", {"order": 7}),
        ("labels", {"two words": "a"}),
        ("labels", dict.fromkeys("abcdefghijklmnopq", "a")),
        ("webhook", "example.com/done"),
    ],
)
def test_checks_of_the_options_of_tasks(name: str, value: object) -> None:
    with configured(TASK_OPTIONS={"shop.*": {name: value}}):
        assert messages()["codeq.E001"].startswith(f"TASK_OPTIONS['shop.*']: invalid {name}")


def test_the_check_and_the_server_accept_the_limits(server: Server, queue: Queue) -> None:
    limits = {
        "max_attempts": 1,
        "backoff": Backoff("linear", base=0, max=timedelta(days=7)),
        "attempt_timeout": timedelta(days=30),
        "expires_in": 0.5,
        "ordering_key": "ä" * 64,
        "labels": dict.fromkeys("abcdefghijklm._/", "a" * 128),
        "webhook": None,
    }
    with configured(ENDPOINTS=(server.url,), RETRY_FOR=0, TOKEN=None, TASK_OPTIONS={"*": limits}):
        assert "codeq.E001" not in messages()
        queue.enqueue(tasks.echo)


def test_checks_of_the_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert messages() == {"codeq.W003": "the priorities 10, 20 are the same priority at the server"}
    (tmp_path / "broken").mkdir()
    (tmp_path / "broken/tasks.py").write_text("import not_installed")
    monkeypatch.syspath_prepend(tmp_path)
    with configured(["two words"]), override_settings(INSTALLED_APPS=["broken"]):
        assert list(messages()) == ["codeq.E002", "codeq.W001", "codeq.W002"]

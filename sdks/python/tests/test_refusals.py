"""A worker outlasts the refusals that can end, and explains those that cannot."""

import json
import threading
from pathlib import Path

import pytest
from harness import LONGEST, PASS, Answer, Call, Run, Treatment, expect_timely, problem, until
from scenarios.access import guarded_server

from codeq import Codeq, Error, Fail, NewTask, Policy, Refused, Retry, current_job

NO_SPACE = problem(507, "no_space", retry_after=1)


def test_a_worker_outlasts_a_wrong_token_in_its_file(servers: Run, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "token"
    file.write_text("secret")
    with servers.scene("wrong-token"):
        url = guarded_server(servers).url
        producer, app = Codeq(url, "secret"), Codeq(url, token_file=file)

        @app.task("a")
        def spoil() -> None:
            file.write_text("wrong")
            until(lambda: "invalid_credentials" in caplog.text, "the refusal is logged")

        with app.worker(lease=600) as worker:
            task = producer.create("a", {}, max_attempts=1)
            until(lambda: "invalid_credentials" in caplog.text, "the refusal is logged")
            file.write_text("secret")
            assert producer.wait(task.id, LONGEST).state == "COMPLETED"
            assert not worker.has_ended
        file.write_text("wrong")
        never_good = Codeq(url, token_file=file)
        never_good.task("a")(lambda: None)
        with pytest.raises(Refused, match="invalid_credentials"):
            never_good.work()


def test_declared_schedules_with_separate_tokens(servers: Run) -> None:
    def application(url: str, token: str) -> Codeq:
        app = Codeq(url, token)
        app.schedules.declare("often", app.task("a")(lambda: None).prepare(), every=1)
        return app

    with servers.scene("separate-tokens"):
        settings = []
        for role, more in [("producer", {}), ("worker", {"scopes": ["codeq:claim"], "eventTypes": ["*"]})]:
            file = servers.file(f"{role}.json", {"token": role, "subject": role, "raw": {"tenantId": "test"}, **more})
            settings += [f"--auth-{role}-provider", "static", f"--auth-{role}-config-file", file]
        url = servers.own_server(*settings).url
        for token in ("producer", "worker"):
            with pytest.raises(Refused, match=r"auth\.allowProducerAsWorker.*set_declared"):
                application(url, token).work()
        assert len(application(url, "producer").schedules.set_declared()) == 1
        with application(servers.own_server(*settings, "--auth-allow-producer-as-worker=true").url, "producer").worker() as worker:
            until(lambda: worker.summary.completed, "the schedule has run")


def as_item(refusal: Treatment) -> Treatment:
    """Returns the refusal of a request as that of its only item."""
    assert refusal.answer
    return Treatment(answer=Answer(200, {}, b'{"results":[%b]}' % refusal.answer.body))


def is_single(call: Call) -> bool:
    return len(json.loads(call.body)["results"]) == 1


def test_a_refused_report_keeps_the_error_of_the_function(servers: Run) -> None:
    def treat(call: Call) -> Treatment:
        return as_item(problem(400, "invalid_delay")) if call.is_report() and b"delaySeconds" in call.body else PASS

    with servers.scene("refused-report"):
        app = Codeq(servers.proxy(servers.server, treat).url)

        @app.task("python.refused", max_attempts=1)
        def locked() -> None:
            raise Retry("the file is locked", after=7200)

        with app.worker():
            assert str(app.wait(locked.create().id, LONGEST).error).endswith("(invalid_delay): the file is locked")


def test_claims_are_repeated_while_the_server_has_no_space(servers: Run, caplog: pytest.LogCaptureFixture) -> None:
    with servers.scene("no-space-claims"):
        proxy = servers.proxy(
            servers.server, lambda call: NO_SPACE if "claim" in call.path and "no_space" not in caplog.text else PASS
        )
        app = Codeq(proxy.url)
        with app.worker(queues=[app.task("python.full.claims")(lambda: 1).queue]):
            assert app.create("python.full.claims", {}).result(LONGEST) == {"value": 1}
        assert "no server accepts claims: no_space" in caplog.text


@pytest.mark.parametrize("form", ["request", "item"])
def test_results_wait_for_space_and_delay_no_other(servers: Run, caplog: pytest.LogCaptureFixture, form: str) -> None:
    has_space = threading.Event()

    def treat(call: Call) -> Treatment:
        if has_space.is_set() or not call.is_report() or b"large" not in call.body:
            return PASS
        return as_item(NO_SPACE) if form == "item" and is_single(call) else NO_SPACE

    with servers.scene(f"no-space-{form}"):
        proxy = servers.proxy(servers.server, treat)
        app = Codeq(proxy.url)

        @app.task(f"python.full.{form}", max_attempts=1)
        def echo(text: str) -> str:
            return text

        with app.worker(lease=15):
            large = []
            for _ in range(5):  # One more than the worker has senders.
                large.append(echo.create("large"))
                until(lambda: f"{large[-1].id}: the outcome is repeated" in caplog.text, "the refusal is logged")
            assert echo.create("small").result(LONGEST) == "small"
            last = large[-1].id.encode()
            until(lambda: any("heartbeat" in call.path and last in call.body for call in proxy.calls), "the lease is extended")
            has_space.set()
            assert [task.result(LONGEST) for task in large] == ["large"] * 5


@pytest.mark.parametrize(
    ("how", "refusal", "is_released"),
    [
        ("save", problem(507, "no_space"), True),
        ("wrapped", problem(429, "quota_exceeded"), True),
        ("permanent", problem(429, "queue_full"), False),
        ("producer", problem(507, "no_space"), False),
    ],
)
def test_a_refused_request_of_a_task_costs_no_attempt(
    servers: Run, caplog: pytest.LogCaptureFixture, *, how: str, refusal: Treatment, is_released: bool
) -> None:
    def is_refused(call: Call) -> bool:
        return "/save" in call.path or b'"child"' in call.body

    with servers.scene(f"no-capacity-{how}"):
        proxy = servers.proxy(servers.server, lambda call: refusal if is_refused(call) else PASS)
        app = Codeq(proxy.url, retry_for=1)

        @app.task(f"python.capacity.{how}", max_attempts=1)
        def split() -> None:
            if how == "save":
                current_job().save("place", 1)
            elif how == "producer":
                app.create("child", 1)
            try:
                current_job().add_tasks([NewTask("child", 1)])
            except Error as error:
                raise (Fail if how == "permanent" else RuntimeError)("cannot split") from error

        task = split.create()
        with app.worker() as worker:
            ending = until(
                lambda: [each for each in proxy.calls if each.is_report() or "/abandon" in each.path], "the attempt ends"
            )[0]
        assert json.loads(ending.body).get("delaySeconds") == (5 if is_released else None)
        assert bool(worker.summary.released) == (f"{task.id} is released" in caplog.text) == is_released
        assert app.get(task.id).attempts == (0 if is_released else 1)
        expect_timely(sum(map(is_refused, proxy.calls)) > 1, "the request was not repeated")


@pytest.mark.parametrize("limit", ["task", "queue", "worker"])
def test_a_function_waits_for_capacity_only_within_its_time_limit(servers: Run, limit: str) -> None:
    with servers.scene(f"no-capacity-{limit}"):
        proxy = servers.proxy(servers.server, lambda call: NO_SPACE if "/save" in call.path else PASS)
        app, queue = Codeq(proxy.url), f"python.capacity.{limit}"
        app.task(queue)(lambda: current_job().save("place", 1))
        if limit == "queue":
            app.queues.set_policy(queue, Policy(max_run_seconds=4))
        task = app.create(queue, {}, max_attempts=100, attempt_timeout=4 if limit == "task" else 600)
        with app.worker(time_limit=4 if limit == "worker" else 600) as worker:
            until(lambda: worker.summary.released, "the task is released")
        expect_timely(app.get(task.id).attempts == 0, "the lack of capacity has cost an attempt")

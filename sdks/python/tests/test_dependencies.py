"""A worker fetches the results that the server omits from `dependsOn`. A proxy records, delays and refuses its requests."""

import functools
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest
from harness import LONGEST, PASS, Answer, Call, Proxy, Run, Server, Treatment, problem, until

from codeq import Codeq, Dependency, Fail, MissingResult, NewTask, Retry, Task, current_job, dependencies

LARGE = 600_000
READERS = ["plain", "async", "many"]
SCOPES = ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"]


def shown(dependency: Dependency) -> object:
    try:
        value = dependency.value
    except MissingResult:
        return "skipped" if dependency.skipped else "omitted"
    return dependency.state if value is None else len(value)


def seen(task: Task) -> list[object]:
    return [shown(each) for each in task.depends_on.values()]


def application(url: str, token: str) -> Codeq:
    app = Codeq(url, token, retry_for=0)
    app._factory = functools.partial(application, url, token)

    @app.task("make")
    def make(size: int) -> str:
        if size < 0:
            raise Fail("no")
        return "x" * size

    @app.task("plain")
    def plain(attempt: int = 1) -> list[object]:
        if current_job().attempt < attempt:
            raise Retry("once more", after=0)
        return seen(current_job().task)

    @app.task("async")
    async def coroutine() -> list[object]:
        return seen(current_job().task)

    @app.task_many("many", size=2, linger=0.5)
    def many(payloads: list[object]) -> list[list[object]]:
        return [seen(job.task) for job in current_job().group]

    return app


def is_fetch(call: Call) -> bool:
    return call.method == "GET" and "/result" in call.path


def as_if_deleted(call: Call) -> Treatment:
    return PASS if "/batches/" in call.path else problem(404, "task_not_found")


@dataclass
class Scene:
    servers: Run
    server: Server
    producer: Codeq

    def prepare(self, sizes: list[int], *readers: NewTask) -> list[str]:
        """Runs a dependency for each size, and returns the ids of the `readers`, which depend on all of them."""
        names = [f"d{place}" for place in range(len(sizes))]
        made = [NewTask("make", {"size": size}).named(name) for name, size in zip(names, sizes, strict=True)]
        batch = self.producer.batches.create([*made, *(each.after(*names, if_failed="run") for each in readers)])
        with application(self.server.url, "all").worker(["make"]):
            until(lambda: all(each.task_id for each in self.producer.batches.tasks(batch.id)), "the readers have started")
        return [str(each.task_id) for each in self.producer.batches.tasks(batch.id)][len(sizes) :]

    def proxy(self, treat: Callable[[Call], Treatment] = lambda _: PASS) -> Proxy:
        """Returns a proxy that applies `treat` to the requests for results."""
        return self.servers.proxy(self.server, lambda call: treat(call) if is_fetch(call) else PASS)

    def value(self, task: str) -> object:
        ended = self.producer.wait(task, LONGEST)
        return ended.result["value"] if ended.result else ended.error


@pytest.fixture(scope="module")
def scene(servers: Run) -> Iterator[Scene]:
    """A server on which the token `own` has only the queues of the readers."""
    tenant = {"tenantId": "test"}
    workers = [("all", ["*"]), ("own", READERS)]
    tokens = {
        "producer": [{"token": "producer", "subject": "producer", "raw": {**tenant, "role": "admin"}}],
        "worker": [{"token": name, "subject": name, "raw": tenant, "scopes": SCOPES, "eventTypes": own} for name, own in workers],
    }
    with servers.scene("dependencies"):
        settings = []
        for role, listed in tokens.items():
            settings += [f"--auth-{role}-provider", "static", f"--auth-{role}-config-file", servers.file(role, {"tokens": listed})]
        server = servers.own_server(*settings)
        yield Scene(servers, server, Codeq(server.url, "producer"))


@pytest.mark.parametrize("processes", [0, 1])
def test_each_kind_of_function_gets_all_results(scene: Scene, processes: int) -> None:
    readers = [NewTask(queue, {}) for queue in (*READERS, "many")]
    tasks = scene.prepare([LARGE, -1, LARGE + 1, LARGE + 2], *readers, NewTask("plain", {"attempt": 2}))
    proxy = scene.proxy()
    app = application(proxy.url, "own")
    with app.worker(READERS, processes=processes) if processes else app.worker(READERS):
        assert [scene.value(task) for task in tasks] == [[LARGE, "FAILED", LARGE + 1, LARGE + 2]] * 5
    assert sum(map(is_fetch, proxy.calls)) == 12  # Two for each attempt.


def test_included_results_cost_no_request_and_a_producer_fetches_none(scene: Scene) -> None:
    [small] = scene.prepare([1, -1], NewTask("plain", {}))
    proxy = scene.proxy()
    with application(proxy.url, "own").worker(READERS):
        assert scene.value(small) == [1, "FAILED"]
    [large] = scene.prepare([LARGE, LARGE], NewTask("unread", {}))
    assert seen(Codeq(proxy.url, "producer").get(large)) == [LARGE, "omitted"]
    assert not any(map(is_fetch, proxy.calls))


def test_the_batch_has_the_results_of_deleted_tasks(scene: Scene) -> None:
    """The batch lists a final task only on request, and has it on its second page. A skipped task has no result."""
    batches, large = scene.producer.batches, functools.partial(NewTask, "make", {"size": LARGE})
    tasks = [NewTask("make", {"size": -1}).named("bad"), large().named("first")]
    tasks += [NewTask("make", {"size": 900_000}) for _ in range(5)]
    tasks += [large().named("final").after_all(), NewTask("plain", {}).after("bad", "first", "final")]
    batch = batches.create(tasks)
    proxy = scene.proxy(as_if_deleted)
    with application(scene.server.url, "all").worker(["make"]), application(proxy.url, "own").worker(READERS):
        until(lambda: batches.get(batch.id).state == "FAILED", "the batch has failed")
        batches.skip(batch.id, "bad")
        until(lambda: batches.get(batch.id).state == "SUCCEEDED", "the batch has succeeded")
    assert scene.value(str(list(batches.tasks(batch.id))[-1].task_id)) == ["skipped", LARGE, LARGE]
    assert any("cursor=" in call.path for call in proxy.calls)


@pytest.mark.parametrize("failure", [problem(503, "unavailable"), problem(401, "unauthorized"), Treatment(is_request_lost=True)])
def test_a_failed_fetch_fails_only_its_attempt(scene: Scene, failure: Treatment) -> None:
    [task] = scene.prepare([LARGE, LARGE], NewTask("many", {}, max_attempts=1))
    [other] = scene.prepare([1], NewTask("many", {}))
    with application(scene.proxy(lambda _: failure).url, "own").worker(READERS):
        assert "cannot fetch the results of the dependencies" in str(scene.value(task))
        assert (scene.producer.get(task).state, scene.value(other)) == ("DEAD", [1])
    scene.producer.redrive(task)
    with application(scene.server.url, "own").worker(READERS):
        assert scene.value(task) == [LARGE, LARGE]


@pytest.mark.parametrize(
    "of_batch", [Treatment(answer=Answer(200, {}, b'{"results":[]}')), problem(404, "batch_not_found"), problem(403, "forbidden")]
)
def test_an_unavailable_result_stays_omitted(scene: Scene, of_batch: Treatment, caplog: pytest.LogCaptureFixture) -> None:
    [task] = scene.prepare([LARGE, LARGE], NewTask("plain", {}))
    proxy = scene.proxy(lambda call: of_batch if "/batches/" in call.path else as_if_deleted(call))
    with application(proxy.url, "all").worker(READERS):
        assert scene.value(task) == [LARGE, "omitted"]
    assert "runs without the results of ['d1']" in caplog.text


@pytest.mark.parametrize("treat", [lambda _: PASS, as_if_deleted])
def test_results_beyond_the_limit_stay_omitted(
    scene: Scene, treat: Callable[[Call], Treatment], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(dependencies, "FETCHED_MAX", LARGE + len('{"value":""}'))
    [task] = scene.prepare([LARGE] * 4, NewTask("plain", {}))
    with application(scene.proxy(treat).url, "own").worker(READERS):
        assert scene.value(task) == [LARGE, LARGE, "omitted", "omitted"]
    assert "['d2', 'd3']: they exceed" in caplog.text


@pytest.mark.parametrize("queue", ["plain", "async"])
def test_the_lease_outlasts_a_slow_fetch(scene: Scene, queue: str) -> None:
    [task] = scene.prepare([LARGE, LARGE], NewTask(queue, {}, max_attempts=1))
    with application(scene.proxy(lambda _: Treatment(delay=3)).url, "all").worker(READERS, lease=2):
        assert scene.value(task) == [LARGE, LARGE]


def test_a_task_that_is_cancelled_during_the_fetch_does_not_run(scene: Scene) -> None:
    [task] = scene.prepare([LARGE] * 3, NewTask("plain", {}))
    answered = threading.Event()

    def hold(_: bytes) -> None:
        answered.wait(LONGEST)

    proxy = scene.proxy(lambda _: Treatment(before_answer=hold))
    with application(proxy.url, "all").worker(READERS, lease=2):
        until(lambda: any(map(is_fetch, proxy.calls)), "the worker fetches")
        scene.producer.cancel(task)
        count = len(proxy.calls)
        # The worker has read the answer to one extension when it sends the next one.
        until(lambda: sum("heartbeat" in call.path for call in proxy.calls[count:]) > 1, "the worker knows of the cancellation")
        answered.set()
        assert scene.producer.wait(task, LONGEST).state == "CANCELLED"
    assert sum(map(is_fetch, proxy.calls)) == 1

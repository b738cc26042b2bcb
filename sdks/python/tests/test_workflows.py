"""Batches that grow, fail and are listed, and tasks that resume. Most tests run against a server and in the test mode."""

import asyncio
import os
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from harness import Run, until

from codeq import (
    Batch,
    BatchResult,
    Codeq,
    Creation,
    Dependency,
    DependsOn,
    Fail,
    Limits,
    Middleware,
    MissingResult,
    NewTask,
    Policy,
    Refused,
    Retry,
    TaskFailed,
    TenantLimits,
    Waiting,
    current_job,
    parts,
)

Finish = Callable[[Batch], Batch]


def work_off(app: Codeq, batch: Batch) -> Batch:
    with app.worker():
        until(lambda: app.batches.get(batch.id).state != "RUNNING", "the batch has ended")
    return app.batches.get(batch.id)


@pytest.fixture(params=["server", "test mode"])
def finish(request: pytest.FixtureRequest, app: Codeq) -> Iterator[Finish]:
    """Runs the tasks of a batch, and returns it when it has ended."""
    if request.param == "server":
        yield lambda batch: work_off(app, batch)
        return
    with app.testing() as server:

        def run(batch: Batch) -> Batch:
            server.run()
            return app.batches.get(batch.id)

        yield run


def results(app: Codeq, batch: Batch) -> list[object]:
    """Returns the result of each task of a batch, or its state if it has none."""
    members = app.batches.tasks(batch.id)
    return [app.wait(each.task_id).result if each.task_id and each.state == "COMPLETED" else each.state for each in members]


def test_a_retry_neither_adds_children_again_nor_repeats_a_step(app: Codeq, finish: Finish) -> None:
    runs: Counter[str] = Counter()

    class Stamp(Middleware):
        @contextmanager
        def around_create(self, creation: Creation) -> Iterator[None]:
            runs["creation"] += 1
            for task in creation.tasks:
                task.options["labels"] = {"creation": str(runs["creation"])}
            yield

    @app.task("python.grow.leaf")
    def leaf(number: int) -> int:
        runs["leaf"] += 1
        return number

    def charge() -> tuple[int, date]:
        runs["charge"] += 1
        return 7, date(2030, 1, 31)

    @app.task("python.grow.root")
    def root() -> int:
        job = current_job()
        job.add_tasks(leaf.prepare(number) for number in ([1, 2] if job.attempt == 1 else [2, 1]))
        job.add_tasks([leaf.prepare(10 * job.attempt)], key="varies")
        job.add_tasks([])
        child = job.add_batch([leaf.prepare(1000)], name="child", labels={"depth": "1"})
        assert (child.name, child.labels, child.parent_id) == ("child", {"depth": "1"}, job.task.batch_id)
        assert job.saved("child", child.id) == child.id
        job.save("child", child.id)
        assert job.step("charge", charge) == [7, "2030-01-31"]
        job.saved("charge").clear()
        assert job.saved("charge") == [7, "2030-01-31"]
        assert job.step("nothing", lambda: runs.update(["nothing"])) is None
        if job.attempt == 1:
            raise Retry("once more", after=0)
        return 100 * job.attempt

    @app.task("python.grow.sum")
    def total() -> int:
        return sum(leaf.value_of(each.result) for each in current_job().batch_results() if not each.child_batch_id)

    app.use(Stamp())
    batch = finish(app.batches.create([root.prepare(), total.prepare().after_all()]))
    assert (batch.state, batch.counts.completed) == ("SUCCEEDED", 6)
    assert (runs["leaf"], runs["charge"], runs["nothing"]) == (4, 1, 1)
    assert results(app, batch)[1] == {"value": 213}
    assert [each.depends_on_all for each in app.batches.tasks(batch.id)][:2] == [False, True]
    ended = list(app.batches.results(batch.id))
    assert [(each.number, each.value) for each in ended] == [(0, 200), (2, 1), (3, 2), (4, 10), (5, None)]
    assert [each.value for each in app.batches.results(str(ended[-1].child_batch_id))] == [1000]


def test_a_coroutine_resumes_and_adds_a_long_list(app: Codeq, finish: Finish, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(parts, "TASKS_MAX", 2)
    fetched: list[int] = []
    one = app.task("python.agrow.one")(lambda: 1)

    async def ones() -> AsyncIterator[NewTask]:
        for _ in range(5):
            yield one.prepare()

    async def fetch() -> int:
        fetched.append(current_job().attempt)
        return 20

    @app.task("python.agrow.root")
    async def root() -> int:
        job = current_job()
        await job.aadd_tasks(ones())
        await job.aadd_tasks([one.prepare()] * 3, key="more")
        await job.aadd_batch([one.prepare()], key="child")
        value: int = await job.astep("fetch", fetch) + await job.astep("plain", lambda: 10 * job.attempt)
        if job.attempt == 1:
            raise Retry("once more", after=0)
        return value

    @app.task("python.agrow.sum")
    async def total() -> int:
        return sum([each.value or 0 async for each in current_job().batch_results()])

    batch = finish(app.batches.create([root.prepare(), total.prepare().after_all()]))
    assert (batch.counts.completed, fetched, results(app, batch)[1]) == (11, [1], {"value": 38})


@pytest.mark.parametrize("is_stamped", [False, True])
def test_a_retry_adds_only_new_children(
    app: Codeq, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, is_stamped: bool
) -> None:
    monkeypatch.setattr(parts, "TASKS_MAX", 8)
    seen: list[str] = []

    class Stamp(Middleware):
        @contextmanager
        def around_create(self, creation: Creation) -> Iterator[None]:
            for task in creation.tasks:
                task.options["labels"] = {"attempt": str(current_job().attempt)}
            yield

    @app.task("python.new.leaf")
    def leaf(kind: str, value: object = None) -> None:
        seen.append(kind)

    @app.task("python.new.root")
    def root() -> None:
        job = current_job()
        rows = range(19 + job.attempt, 0, -1)
        job.add_tasks(leaf.prepare("row", row) for row in rows)
        job.add_tasks(leaf.prepare("equal") for _ in rows)
        job.add_tasks([leaf.prepare("notation", {"a": 1, "b": 2})])
        job.add_tasks([leaf.prepare("notation", {"b": 2, "a": 1.0})])
        job.add_tasks(leaf.prepare("keyed", job.attempt).keyed(str(row)) for row in rows)
        job.add_batch([leaf.prepare("child", row) for row in rows], batch_key="rows" if is_stamped else None)
        job.add_batch([leaf.prepare("shifted", job.attempt + row) for row in (0, 1)], batch_key="shifted")
        if job.attempt == 1:
            raise Retry("once more", after=0)

    batch = app.batches.create([root.prepare()])
    if is_stamped:
        app.use(Stamp())
    assert work_off(app, batch).state == "SUCCEEDED"
    assert Counter(seen) == {"row": 21, "equal": 21, "notation": 2, "keyed": 21, "child": 21, "shifted": 3}
    assert "the children of task" in caplog.text


def test_the_test_mode_warns_that_it_recognises_only_calls(caplog: pytest.LogCaptureFixture) -> None:
    app = Codeq()
    root = app.task("root")(lambda: current_job().add_tasks([NewTask("leaf", 1).keyed("a")]))
    with app.testing() as server:
        batch = app.batches.create([root.prepare()])
        server.run()
        list(app.batches.results(batch.id, children=True))
    assert "only equal calls" in caplog.text
    assert "children and final" in caplog.text


def test_a_batch_is_repaired_and_names_its_missing_results(app: Codeq) -> None:
    @app.task("python.repair")
    def act(what: str) -> str:
        job = current_job()
        if what == "fail":
            job.save("runs", job.saved("runs", 0) + 1)
            raise Fail(f"run {job.saved('runs')}")
        if what == "nest":
            job.add_batch([act.prepare("inner").after_all()])
            job.add_batch([act.prepare("plain")])
        return what

    tasks = [act.prepare("fail").named("bad"), act.prepare("nest"), act.prepare("last").after_all()]
    batch = work_off(app, app.batches.create(tasks))
    [waiting] = app.find(batch_id=batch.id, state="WAITING")
    assert waiting.waiting == Waiting(depends_on_all=True)
    assert app.batches.rerun(batch.id, 0).state == "RUNNING"
    work_off(app, batch)
    app.retry_many(batch_id=batch.id, queue="python.repair", state="FAILED", saved_state="clear")
    until(lambda: app.batches.get(batch.id).state == "RUNNING", "the task is retried")
    bad = next(iter(app.batches.tasks(work_off(app, batch).id)))
    assert (bad.error, bad.reruns, bad.queue) == ("run 1", 1, "python.repair")
    assert work_off(app, app.batches.skip(batch.id, "bad")).counts.skipped == 1
    skipped, _, last, inner, plain = app.batches.results(batch.id, children=True, final=True)
    assert (last.value, inner.value) == ("last", "inner")
    omitted = BatchResult(number=0, state="COMPLETED", result_omitted=True)
    for missing in (skipped, plain, omitted, Dependency("a", "", result_omitted=True), Dependency("a", "", skipped=True)):
        with pytest.raises(MissingResult):
            _ = missing.value
        with pytest.raises(MissingResult):
            act.value_of(missing.result)


def test_each_dependency_says_what_a_failure_means(app: Codeq, finish: Finish) -> None:
    @app.task("python.if_failed")
    def act(fails: bool = False) -> dict[str, object]:
        if fails:
            raise Fail("no")
        return {name: [each.state, bool(each.task_id), each.value] for name, each in current_job().task.depends_on.items()}

    tasks = [
        act.prepare().named("good"),
        act.prepare(fails=True).named("bad"),
        act.prepare().named("skipped").after("bad", if_failed="cancel"),
        act.prepare().after("good", DependsOn("bad", "run"), DependsOn("skipped", "run"), if_failed="cancel"),
        act.prepare().after("bad"),
        act.prepare().after_all(if_failed="run"),
        act.prepare().after_all(if_failed="cancel"),
        act.prepare().after_all(),
    ]
    batch = finish(app.batches.create(tasks))
    seen = {"good": ["COMPLETED", True, None], "bad": ["FAILED", True, None], "skipped": ["CANCELLED", False, None]}
    assert (batch.state, results(app, batch)) == (
        "FAILED",
        [{}, "FAILED", "CANCELLED", seen, "WAITING", {}, "CANCELLED", "WAITING"],
    )
    assert list(app.batches.tasks(batch.id))[3].depends_on == (0, 1, 2)
    assert [each.state for each in app.batches.results(batch.id)] == ["COMPLETED", "FAILED", "CANCELLED", "COMPLETED"]


def test_a_failed_child_batch_fails_its_parent(app: Codeq, finish: Finish) -> None:
    callback = NewTask("python.child.callback", None)

    @app.task("python.child")
    def act(depth: int) -> None:
        if depth:
            raise Fail("no")
        current_job().add_batch([act.prepare(1)], succeeded=callback, ended=callback)

    batch = finish(app.batches.create([act.prepare(0)]))
    _, child = app.batches.results(batch.id)
    assert (batch.state, child.state) == ("FAILED", "FAILED")
    assert [each.when for each in app.batches.get(str(child.child_batch_id)).called] == ["ended"]


@pytest.mark.parametrize(
    ("mistake", "state", "error"),
    [
        ("large", "FAILED", "state_too_large"),
        ("large together", "FAILED", "state_too_large"),
        ("no JSON", "FAILED", "cannot be converted to JSON"),
        ("same name", "DEAD", "already has a step 'a'"),
        ("long name", "DEAD", "must have 1 to 128 bytes"),
        ("long key", "DEAD", "must have 1 to 120"),
        ("unknown dependency", "DEAD", "invalid_dependency"),
    ],
)
def test_mistakes_of_a_handler(app: Codeq, finish: Finish, mistake: str, state: str, error: str) -> None:
    @app.task("python.mistake", max_attempts=1)
    def act() -> None:
        job = current_job()
        job.step("a", lambda: "x" * 40_000)
        mistakes: dict[str, Callable[[], object]] = {
            "large": lambda: job.step("b", lambda: "x" * (20 << 20)),
            "large together": lambda: job.save("b", "x" * 40_000),
            "no JSON": lambda: job.step("b", object),
            "same name": lambda: job.step("a", int),
            "long name": lambda: job.step("é" * 65, lambda: 1 / 0),
            "long key": lambda: job.add_tasks([act.prepare()], key="k" * 121),
            "unknown dependency": lambda: job.add_tasks([act.prepare().after("nothing")]),
        }
        mistakes[mistake]()

    [member] = app.batches.tasks(finish(app.batches.create([act.prepare()])).id)
    task = app.get(str(member.task_id))
    assert (task.state, list(task.saved_state or {})) == (state, ["a"])
    assert error in str(task.error or app.wait(task.id).error)


@pytest.mark.parametrize("call", ["add_tasks", "batch_results"])
def test_a_task_without_a_batch_has_no_children(app: Codeq, call: str) -> None:
    @app.task("python.alone", max_attempts=1)
    def alone() -> None:
        current_job().add_tasks([alone.prepare()]) if call == "add_tasks" else current_job().batch_results()

    for mode in (app.worker, app.testing):
        with mode(), pytest.raises(TaskFailed, match="not_in_batch"):
            alone.call()


def test_batches_are_listed_and_redriven(app: Codeq) -> None:
    @app.task("python.redriven")
    def act() -> None:
        job = current_job()
        if not job.saved("tried"):
            job.save("tried", True)
            raise Fail("the first time")

    @app.task("python.redriven.root")
    def root() -> None:
        current_job().add_batch([act.prepare()])

    labels = {"suite": "python.listed"}
    failed = work_off(app, app.batches.create([act.prepare(), root.prepare()], name="Python Import", labels=labels))
    others = [app.batches.create(name=f"python {number}", labels=labels, is_open=True).id for number in range(120)]
    assert sorted(each.id for each in app.batches.list(labels=labels, state="OPEN")) == sorted(others)
    assert [each.id for each in app.batches.list(labels=labels, state=["FAILED", "CANCELLED"])] == [failed.id]
    assert [each.id for each in app.batches.list(name="python 7")] == [others[7]]
    assert [each.labels for each in app.batches.list(search="THON imp")] == [labels]
    [child] = app.batches.list(parent_id=failed.id)
    assert {task.batch_id for task in app.find(batch_id=failed.id, state="FAILED")} == {failed.id, child.id}
    operation = app.batches.redrive(failed.id, priority=3, rate=500)
    with app.worker():
        until(lambda: app.batches.get(failed.id).state == "SUCCEEDED", "the batch has succeeded")
    until(lambda: app.operations.get(operation.id).changed == 2, "the operation has counted both tasks")
    with pytest.raises(Refused, match="batch_sealed"):
        app.batches.redrive(app.batches.cancel(others[0]).id)


def test_a_long_list_is_sent_in_parts_and_continues_after_an_error(app: Codeq) -> None:
    def tasks(broken_at: int | None = None) -> Iterator[NewTask]:
        for number in range(20_001):
            if number == broken_at:
                raise OSError("the source has failed")
            yield NewTask("python.long", number)

    with pytest.raises(OSError, match="the source"):
        app.batches.create_in_parts(tasks(15_000), name="python.long", key="python.long")
    [begun] = app.batches.list(name="python.long")
    assert (begun.state, begun.counts.active) == ("OPEN", 10_000)
    for _ in range(2):
        batch = app.batches.create_in_parts(tasks(), name="python.long", key="python.long")
        assert (batch.id, batch.state, batch.counts.active) == (begun.id, "RUNNING", 20_001)
    app.batches.cancel(batch.id)
    assert [each.number for each in app.batches.results(batch.id)] == list(range(20_001))


def test_large_tasks_are_split_by_bytes(app: Codeq) -> None:
    async def large() -> AsyncIterator[NewTask]:
        for _ in range(40):
            yield NewTask("python.large", "é" * 250_000)

    async def create() -> Batch:
        batch = await app.batches.acreate_in_parts(large(), is_open=True)
        return await app.batches.aadd_in_parts(batch.id, [NewTask("python.large", None)])

    batch = app.batches.add_in_parts(asyncio.run(create()).id, [], seal=True)
    assert (batch.state, batch.counts.active) == ("RUNNING", 41)
    assert app.batches.create_in_parts([]).state == "SUCCEEDED"


def test_a_set_in_a_payload_has_the_same_text_in_each_process() -> None:
    program = "from codeq import NewTask, parts; print(next(parts.split([NewTask('a', set('abcdefgh'))])).texts)"
    settings = {**os.environ, "PYTHONPATH": str(Path(parts.__file__).parents[1])}
    texts = {subprocess.check_output([sys.executable, "-c", program], env={**settings, "PYTHONHASHSEED": seed}) for seed in "12"}
    assert len(texts) == 1


@dataclass
class Size:
    value: int


def test_the_return_hint_decides_what_a_result_means() -> None:
    @Codeq().task("size")
    def size() -> Size:
        return Size(3)

    assert size.value_of({"value": 3}) == Size(3)


@pytest.mark.parametrize(
    ("hints", "allows_none"),
    [
        ({}, True),
        *(({"return": hint}, hint not in (int, Size, dict)) for hint in (int | None, Size | None, None, Any, int, Size, dict)),
    ],
)
def test_the_return_hint_decides_whether_a_result_may_be_missing(hints: dict[str, Any], allows_none: bool) -> None:
    def function() -> None: ...

    function.__annotations__ = hints
    value_of: Callable[[object], object] = Codeq().task("optional")(function).value_of
    with nullcontext() if allows_none else pytest.raises(MissingResult):
        assert value_of(None) is None


def test_a_failed_dependency_has_the_value_none(app: Codeq, finish: Finish) -> None:
    @app.task("python.optional")
    def count() -> int | None:
        raise Fail("no")

    @app.task("python.optional.reader")
    def read() -> list[int | None]:
        return [count.value_of(each.result) for each in current_job().task.depends_on.values()]

    batch = finish(app.batches.create([count.prepare().named("count"), read.prepare().after("count", if_failed="run")]))
    assert results(app, batch) == ["FAILED", {"value": [None]}]


def test_plain_dependencies_are_sent_as_names() -> None:
    assert NewTask("a", 1).after("b").members(in_batch=True) == {"command": "a", "payload": 1, "dependsOn": ["b"]}


def test_slow_rates(servers: Run) -> None:
    with servers.scene("slow rates"):
        app = Codeq(servers.own_server().url)
        limits = Limits(claim_interval_seconds=3600, claim_burst=1, claim_interval_seconds_per_key=7200, claim_burst_per_key=1)
        app.queues.change_policy("python.slow", Policy(limits=limits))
        assert app.queues.policy("python.slow").policy.limits == limits
        of_tenant = TenantLimits(claim_interval_seconds=600, claim_burst=8)
        assert app.quotas.set_limits("default", of_tenant) == app.quotas.limits("default") == of_tenant
        assert app.quotas.set_limits("default", TenantLimits()) == TenantLimits()
        app.close()

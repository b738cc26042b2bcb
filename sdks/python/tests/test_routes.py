"""The typed methods for schedules, batches, queues, lists, dead letters, webhooks, artifacts and events."""

import asyncio
import itertools
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from harness import LONGEST, PASS, Run, free_ports, until

from codeq import Codeq, Error, Fail, Limits, NewTask, Operation, Policy, Quota, Refused, Task, TaskFailed, current_job


def finished(app: Codeq, operation: Operation) -> Operation:
    until(lambda: app.operations.get(operation.id).state == "SUCCEEDED", "the operation has ended")
    return app.operations.get(operation.id)


def test_a_worker_sets_the_declared_schedules(app: Codeq) -> None:
    seen: list[Task] = []

    @app.task("python.tick")
    def tick() -> None:
        seen.append(current_job().task)

    app.schedules.declare("often", NewTask("python.tick", None), every=1)
    app.schedules.declare("nightly", tick.options(priority=3).prepare(), cron="30 2 * * *", time_zone="Europe/Berlin")
    with pytest.raises(TypeError, match="either cron or every"):
        app.schedules.declare("never", tick.prepare())
    with app.worker():
        until(lambda: seen, "the schedule has run")
        assert app.schedules.pause("python.tick", "often").paused
    assert seen[0].schedule == "often"
    assert seen[0].scheduled_for
    nightly, often = app.schedules.list("python.tick")
    assert (nightly.task["priority"], nightly.next_runs[0].at.minute, often.every) == (3, 30, 1)
    assert often.last_run
    assert app.schedules.run("python.tick", "nightly").schedule == "nightly"
    assert not app.schedules.resume("python.tick", "often").paused
    assert app.schedules.set("often", tick.prepare(), every=timedelta(hours=1)).every == 3600
    start = datetime(2100, 1, 1, tzinfo=UTC)
    limited = app.schedules.set("often", tick.prepare(), cron="@daily", overlap="skip", start_at=start, end_at=start)
    assert (limited.overlap, limited.end_at, [run.at for run in limited.next_runs]) == ("skip", start, [start])
    app.schedules.delete("python.tick", "often")
    with pytest.raises(Refused, match="not_found"):
        app.schedules.get("python.tick", "often")


def test_an_invalid_declared_schedule_ends_the_worker(app: Codeq) -> None:
    app.schedules.declare("never", app.task("python.never")(lambda: None).prepare(), cron="0 0 30 2 *")
    with pytest.raises(Refused, match="invalid_schedule"):
        app.work()


def test_a_batch_passes_results_and_calls_back(app: Codeq) -> None:
    ended: list[str | None] = []

    @app.task("python.add")
    def add(number: int) -> dict[str, int]:
        return {"sum": number + sum(each.result["sum"] for each in current_job().task.depends_on.values())}

    done = app.task("python.done")(lambda: ended.append(current_job().task.batch_id))
    batch = app.batches.create([add.prepare(1).named("a"), add.prepare(2).named("b")], succeeded=done.prepare(), is_open=True)
    assert asyncio.run(app.batches.aadd(batch.id, [add.prepare(4).after("a", "b")], seal=True)).counts.waiting == 1
    with app.worker():
        until(lambda: ended, "the callback has run")
    assert ended == [batch.id]
    assert app.wait(str(list(app.batches.tasks(batch.id))[2].task_id)).result == {"sum": 7}
    assert app.batches.get(batch.id).called[0].when == "succeeded"
    first, second = (app.batches.create([add.prepare(1)], key="python.batch") for _ in range(2))
    assert first.id == second.id
    assert app.batches.cancel(first.id).cancelled
    with pytest.raises(ValueError, match="only to the tasks of a batch"):
        app.batches.create(ended=add.prepare(1).after("a"))


def test_queues_policies_and_lists(app: Codeq) -> None:
    queue = "python.listed"
    policy = Policy(max_attempts=3, priority_tiers=[0, 9], dead_letter_topic_ref="dead", limits=Limits(max_in_flight=2))
    app.queues.set_policy(queue, policy)
    assert app.queues.policy(queue).policy.limits == policy.limits
    assert [stored.queue for stored in app.queues.policies(queue)] == [queue]
    app.create_many(queue, range(120), labels={"kind": "bulk"})
    task = app.create(queue, "single")
    assert app.edit(task.id, payload="edited", delay=60).state == "DELAYED"
    assert [entry.type for entry in app.history(task.id)] == ["created", "edited"]
    since = datetime.now(UTC) - timedelta(hours=1)
    bulk = app.find(queue=queue, labels={"kind": "bulk"}, created_after=since, order="created", with_data=True)
    assert [each.payload for each in bulk] == list(range(120))

    async def count() -> int:
        return len([each async for each in bulk])

    assert asyncio.run(count()) == 120
    with pytest.raises(ValueError, match="'ids' is empty"):
        app.cancel_many(ids=[])
    assert app.queues.pause(queue, "repair").pause_reason == "repair"
    assert not app.queues.resume(queue).paused
    assert finished(app, app.cancel_many(queue=queue, state="DELAYED", priority=0)).changed == 1
    assert finished(app, app.queues.purge(queue, rate=500)).changed == 120
    assert [(each.name, each.ready) for each in app.queues.list(queue)] == [(queue, 0)]
    assert "queue.purge" in [each.kind for each in app.operations.list()]
    app.queues.delete_policy(queue)


def test_a_change_keeps_the_other_fields_of_a_policy_and_warnings_are_shown(app: Codeq, caplog: pytest.LogCaptureFixture) -> None:
    app.queues.set_policy("python.changed", Policy(max_attempts=3))
    assert app.queues.change_policy("python.changed", Policy(max_consumers=2)).policy.max_attempts == 3
    assert [each.field for each in app.create("python.changed", {}, max_attempts=9).task.warnings] == ["maxAttempts"]
    assert "the server changed maxAttempts" in caplog.text


def test_dead_letters(app: Codeq) -> None:
    queue = "python.dead"
    broken = app.task(queue, max_attempts=1)(lambda: 1 // 0)
    with app.worker():
        tasks = [app.wait(broken.create().id).id for _ in range(3)]
    assert len(list(app.dead_letters.list(queue=queue))) == 3
    [group] = app.dead_letters.groups(queue=queue).groups
    assert (group.count, group.error.partition(":")[0]) == (3, "ZeroDivisionError")
    assert app.redrive(tasks[0]).state == "READY"
    assert finished(app, app.dead_letters.purge(ids=[tasks[1]])).changed == 1
    assert finished(app, app.dead_letters.redrive(queue=queue, fingerprint=group.fingerprint)).changed == 1
    assert app.queues.get(queue).ready == 2


def test_lists_include_the_latest_changes(servers: Run) -> None:
    queue = "python.current"
    with servers.scene("current"):
        proxy = servers.proxy(servers.server, lambda _: PASS)
        app = Codeq(proxy.url)
        task = app.create(queue, {})
        assert [each.id for each in app.find(queue=queue)] == [task.id]
        assert not list(app.dead_letters.list(queue=queue))
        assert not app.dead_letters.groups(queue=queue).groups
        # An idle server is often up to date without being asked.
        assert ["consistency=linearizable" in call.path for call in proxy.calls[1:]] == [True] * 3


def test_only_the_first_page_waits_for_the_latest_changes(servers: Run, app: Codeq) -> None:
    app.create_many("python.pages", range(120))
    with servers.scene("pages"):
        proxy = servers.proxy(servers.server, lambda _: PASS)
        assert len(list(Codeq(proxy.url).find(queue="python.pages"))) == 120
        assert {("cursor=" in call.path, "consistency=" in call.path) for call in proxy.calls} == {(False, True), (True, False)}


def test_a_handle_has_the_warnings_and_wait_has_the_result(app: Codeq) -> None:
    task = app.task("python.warned")(lambda: {"a": 1})
    app.queues.set_policy(task.queue, Policy(max_attempts=2, priority_tiers=[0], dead_letter_topic_ref="dead"))
    handle = task.options(max_attempts=9).create()
    assert [warning.field for warning in handle.warnings] == ["maxAttempts"]
    with app.worker():
        assert (app.wait(handle.id, LONGEST).result, app.get(handle.id).result) == ({"a": 1}, None)
    assert [each.result for each in app.find(queue=task.queue, with_data=True)] == [{"a": 1}]


def test_artifacts(app: Codeq) -> None:
    @app.task("python.files")
    def render() -> None:
        current_job().attach("out/page.bin", b"\xff\0", content_type="application/octet-stream")

    def check() -> None:
        task = app.wait(render.create().id, LONGEST)
        assert [(each.name, each.content_type) for each in task.artifacts] == [("out/page.bin", "application/octet-stream")]
        assert app.artifact(task.id, "out/page.bin") == b"\xff\0"

    with app.worker():
        check()
    with app.testing():
        check()


def test_failed_webhooks(servers: Run) -> None:
    with servers.scene("webhooks"):
        app = Codeq(servers.own_server("--webhook-targets", "127.0.0.0/8", "--webhook-max-attempts", "1").url)
        url = f"http://127.0.0.1:{free_ports(1)[0]}/done"
        task = app.create("a", {}, webhook=url).cancel()
        [failed] = until(lambda: list(app.webhooks.list(state="FAILED")), "the delivery has failed")
        assert (failed.task_id, failed.webhook) == (task.id, url)
        assert app.webhooks.redeliver_many("a", url_prefix=url, finished_before=failed.ended_at) == 0
        assert app.webhooks.redeliver_many("a", url_prefix=url, finished_after=failed.ended_at) == 1
        assert app.webhooks.redeliver(task.id).task_id == task.id


def test_events_resume_after_a_broken_connection(app: Codeq) -> None:
    queue = "python.events"

    async def first_id() -> str:
        reading = asyncio.ensure_future(anext(aiter(app.events(queues=[queue], types=["task.created"]))))
        while not reading.done():
            await app.acreate(queue, {})
        return reading.result().id

    changes = app.events(queues=[queue], types=["task.created"], after=asyncio.run(first_id()))
    stream = iter(changes)
    task = app.create(queue, {})
    assert all(change.type == "task.created" for change in itertools.takewhile(lambda change: change.task_id != task.id, stream))
    changes.close()
    later = app.create(queue, {})
    assert next(stream).task_id == later.id


def test_a_function_that_takes_many_tasks(app: Codeq) -> None:
    sizes: list[int] = []

    @app.task_many("python.halves", size=25, linger=0.5)
    def halve(numbers: list[int]) -> list[int | Exception]:
        assert [job.task.payload for job in current_job().group] == numbers
        sizes.append(len(numbers))
        return [number // 2 if number % 2 == 0 else Fail("odd") for number in numbers]

    single = app.task("python.single")(lambda: 1)
    invalid = app.create("python.halves", "x")
    even, odd = halve.create(8), halve.create(7)
    app.create_many("python.halves", range(0, 54, 2))
    with app.worker(slots=1):
        assert (even.result(LONGEST), single.call()) == (4, 1)
        for task, error in [(odd, "odd"), (invalid, "invalid payload")]:
            with pytest.raises(TaskFailed, match=error):
                task.result(LONGEST)
        until(lambda: sum(sizes) == 29, "all tasks have run")
    assert sizes == [24, 5]
    with app.testing():
        assert halve.call(6) == 3


def test_an_empty_queue_is_deleted(app: Codeq) -> None:
    task = app.create("python.deleted", 1)
    with pytest.raises(Refused, match="queue_not_empty"):
        app.queues.delete("python.deleted")
    task.cancel()
    app.queues.delete("python.deleted")
    until(lambda: not list(app.queues.list("python.deleted")), "the queue has left the list")


def test_a_quota_limits_the_live_tasks(servers: Run) -> None:
    with servers.scene("quota"):
        app = Codeq(servers.own_server().url, retry_for=0)
        assert app.quotas.set("*", Quota(max_bytes=1000)) == Quota(max_bytes=1000)
        assert app.quotas.set("default", Quota(max_tasks=1)) == Quota(max_tasks=1)
        app.create("python.quota", "abc")
        with pytest.raises(Error, match="quota_exceeded"):
            app.create("python.quota", "abc")
        usage = app.quotas.get("default")
        assert (usage.tasks, usage.bytes, usage.max_tasks, usage.max_bytes, usage.own) == (1, 5, 1, 1000, Quota(max_tasks=1))
        assert [(each.shard, each.tasks) for each in usage.shards] == [(0, 1)]
        app.quotas.set("default", Quota())
        app.create("python.quota", "abc")


def test_a_purge_needs_its_conditions_or_all(servers: Run) -> None:
    with servers.scene("purge"):
        app = Codeq(servers.own_server().url)
        lost: list[dict[str, Any]] = [{"ids": None}, {"key": ""}, {"labels": {}}, {"payload_fields": {}}]
        for condition in lost:
            with pytest.raises(ValueError, match="is empty"):
                app.dead_letters.purge(queue="mail", **condition)
        with pytest.raises(Refused, match="confirmation_required"):
            app.dead_letters.purge()
        assert finished(app, app.dead_letters.purge(all=True)).state == "SUCCEEDED"

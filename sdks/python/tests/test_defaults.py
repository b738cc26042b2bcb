"""The options for full queues, redrives and intervals, and their defaults."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from harness import LONGEST, Server, until

from codeq import Codeq, Limits, NewTask, Policy, Refused, Unavailable, current_job, parts


@pytest.fixture
def app(server: Server) -> Iterator[Codeq]:
    """A client that does not retry after status 429."""
    app = Codeq(server.url, retry_for=0)
    yield app
    app.close()


def test_a_full_queue_refuses_the_tasks_of_a_batch(app: Codeq, monkeypatch: pytest.MonkeyPatch) -> None:
    task, other = NewTask("python.full", 1), NewTask("python.full.other", 1)
    app.queues.set_policy(task.queue, Policy(limits=Limits(max_pending=1)))

    @app.task("python.full.parent")
    def parent() -> None:
        for add in (current_job().add_tasks, current_job().add_batch):
            with pytest.raises(Unavailable, match="queue_full"):
                add([task], when_full="refuse")

    batch = app.batches.create([parent.prepare(), task, task], is_open=True)
    app.batches.create([task], when_full="wait")
    monkeypatch.setattr(parts, "TASKS_MAX", 1)
    with pytest.raises(Unavailable, match="queue_full"):
        app.batches.create([task], when_full="refuse")
    with pytest.raises(Unavailable, match="queue_full"):
        app.batches.create_in_parts([other, task], when_full="refuse")
    with pytest.raises(Unavailable, match="queue_full"):
        app.batches.add_in_parts(batch.id, [other, task], when_full="refuse")
    [stored] = app.find(queue="python.full.parent")
    with app.worker():
        assert app.wait(stored.id, LONGEST).state == "COMPLETED"


def test_a_redrive_keeps_outcomes_skips_full_queues_and_can_be_forced(app: Codeq) -> None:
    queue = "python.forced"
    app.queues.set_policy(queue, Policy(limits=Limits(max_pending=1)))
    tasks = [NewTask(queue, 1).named("a"), NewTask(f"{queue}.other", 2).after("a", if_failed="cancel")]
    batch = app.batches.create(tasks, is_open=True, on_redrive="keep")
    [task] = app.find(queue=queue)
    app.cancel(task.id)
    until(lambda: app.batches.get(batch.id).counts.cancelled == 2, "the dependent is cancelled")
    app.redrive(task.id)
    until(lambda: app.batches.get(batch.id).counts.active == 1, "the batch counts the task again")
    assert app.batches.get(batch.id).counts.cancelled == 1

    app.batches.cancel(batch.id)
    for force in (None, False):
        with pytest.raises(Refused, match="batch_sealed"):
            app.redrive(task.id, force=force)
    filler = app.create(queue, 3)
    operation = app.retry_many(queue=queue, state="CANCELLED", force=True, when_full="refuse")
    until(lambda: app.operations.get(operation.id).state == "SUCCEEDED", "the operation has finished")
    assert app.operations.get(operation.id).skipped_by == {"full": 1}
    app.cancel(filler.id)
    assert app.redrive(task.id, force=True).state == "READY"


@pytest.mark.parametrize("hour", [14, 0])
def test_an_interval_counts_from_its_start(app: Codeq, hour: int) -> None:
    task, start = NewTask("python.interval", 1), datetime(2100, 1, 1, hour, tzinfo=UTC)
    schedule = app.schedules.set(f"at-{hour}", task, every=86_400, start_at=start)
    app.schedules.delete(task.queue, schedule.name)
    assert schedule.next_runs[0].at == start


@pytest.mark.parametrize("method", ["set", "declare"])
def test_counts_from_start_is_refused(app: Codeq, method: str) -> None:
    with pytest.raises(TypeError, match="start_at on a multiple of the interval"):
        getattr(app.schedules, method)("daily", NewTask("python.interval", 1), every=86_400, counts_from_start=False)

"""Programs of 0.4.0 whose requests have the opposite meaning in 0.5.0. The defaults of 0.4.0 keep them working."""

from __future__ import annotations

import pytest
import scenes
from installation import MIDWAY, SETTING, UPGRADED, Installation, written_for

pytestmark = written_for("0.4.0", UPGRADED, MIDWAY, SETTING)

PAIR = {"tasks": [{"command": "mail", "payload": 1}, {"command": "mail", "payload": 2}]}


def test_an_edit_keeps_the_saved_steps(codeq: Installation) -> None:
    """An operator corrects the address of a dead order. The card is charged once."""
    task = scenes.dead_letter(codeq, "order", payload="ada.example.com", script=scenes.ORDER)
    codeq.may_upgrade()
    codeq(f"task edit {task} --payload", "ada@example.com")
    codeq(f"task redrive {task}")
    codeq.work("order", scenes.ORDER)
    assert (codeq.states("order"), scenes.charges(codeq)) == (["COMPLETED"], 1)


def test_a_redrive_with_a_payload_keeps_the_saved_steps(codeq: Installation) -> None:
    """The same repair in one request."""
    task = scenes.dead_letter(codeq, "order", payload="ada.example.com", script=scenes.ORDER)
    codeq.may_upgrade()
    codeq.post(f"/v1/codeq/tasks/{task}/redrive", {"payload": "ada@example.com"})
    codeq.work("order", scenes.ORDER)
    assert (codeq.states("order"), scenes.charges(codeq)) == (["COMPLETED"], 1)


def test_an_edit_keeps_the_children(codeq: Installation) -> None:
    """The child has completed before the repair of its parent, and does not run again."""
    batch, task = scenes.dead_parent(codeq)
    codeq.work("photo")
    codeq.may_upgrade()
    codeq(f"task edit {task} --payload", "winter")
    codeq(f"task redrive {task}")
    codeq.work("album", scenes.ALBUM)
    codeq.wait_batch(batch, "SUCCEEDED", completed=2)
    assert codeq.states("photo") == ["COMPLETED"]


@pytest.mark.parametrize("repair", ["dlq redrive build", "batch redrive {batch}", "task redrive {task}"])
def test_a_redrive_runs_no_other_task_of_the_batch_again(codeq: Installation, repair: str) -> None:
    """A dependent that has run stays completed, a cancelled one stays cancelled, and `ended` is called once."""
    batch = scenes.failed_release(codeq)
    codeq.may_upgrade()
    codeq(repair.format(batch=batch, task=codeq.tasks("build")[0]["id"]))
    codeq.work("build")
    codeq.wait_batch(batch, "FAILED", completed=2, cancelled=1)
    assert [codeq.states(queue) for queue in ("clean", "deploy", "ended")] == [["COMPLETED"], [], ["COMPLETED"]]


def test_a_redrive_starts_the_dependents_that_wait(codeq: Installation) -> None:
    """The batch then succeeds. It calls `succeeded`, but not `ended` a second time."""
    tasks = [
        {"name": "build", "command": "build", "payload": 1, "maxAttempts": 1},
        {"command": "clean", "payload": 1, "dependsOn": ["build"], "ifFailed": "run"},
        {"command": "deploy", "payload": 1, "dependsOn": ["build"]},
    ]
    callbacks = {name: {"command": name, "payload": 1} for name in ("ended", "succeeded")}
    batch = codeq("batch create --field id", {"tasks": tasks, "callbacks": callbacks})
    codeq.work("build", "false")
    codeq.work("clean")
    codeq.work("ended")
    codeq.may_upgrade()
    codeq(f"batch redrive {batch}")
    codeq.work("build")
    codeq.work("deploy")
    codeq.wait_batch(batch, "SUCCEEDED", completed=3)
    codeq.work("succeeded")
    assert [codeq.states(queue) for queue in ("clean", "ended")] == [["COMPLETED"], ["COMPLETED"]]


def test_an_interval_counts_from_1970(codeq: Installation) -> None:
    """A daily schedule runs at midnight whatever its start, also if it is set again, and so does a new one."""
    assert scenes.times_of_daily_runs(codeq, "first") == {"00:00:00"}
    codeq.may_upgrade()
    assert scenes.times_of_daily_runs(codeq, "first") == scenes.times_of_daily_runs(codeq, "second") == {"00:00:00"}


def test_a_bulk_redrive_skips_what_a_full_queue_refuses(codeq: Installation) -> None:
    """The command returns without a worker, and so does not block the redrive of an unrelated batch."""
    scenes.dead_letters_above_limit(codeq)
    batch, _ = scenes.batch_with_dead_letter(codeq, "video")
    codeq.may_upgrade()
    assert codeq("dlq redrive mail --field state,changed,skipped").split() == ["SUCCEEDED", "1", "2"]
    assert codeq.states("mail") == ["DEAD", "DEAD", "READY"]
    codeq(f"batch redrive {batch}")
    codeq.work("video")
    codeq.wait_batch(batch, "SUCCEEDED")


def test_a_redrive_of_a_batch_skips_what_a_full_queue_refuses(codeq: Installation) -> None:
    """A second redrive completes the repair after the queue has drained."""
    batch = codeq("batch create --field id", {"tasks": [task | {"maxAttempts": 1} for task in PAIR["tasks"]]})
    codeq.work("mail", "false", tasks=2)
    codeq("queue policy set mail --max-pending 1")
    codeq.may_upgrade()
    for skipped in ("1", "0"):
        assert codeq(f"batch redrive {batch} --field changed,skipped").split() == ["1", skipped]
        codeq.work("mail")
    codeq.wait_batch(batch, "SUCCEEDED")


def test_a_task_of_a_cancelled_batch_can_be_redriven(codeq: Installation) -> None:
    """The task runs."""
    task = scenes.cancelled_batch(codeq)
    codeq.may_upgrade()
    codeq(f"task redrive {task}")
    codeq.work("mail")
    assert codeq.states("mail") == ["COMPLETED"]


def test_a_bulk_redrive_includes_the_dead_letters_of_a_cancelled_batch(codeq: Installation) -> None:
    """The task runs."""
    batch, _ = scenes.batch_with_dead_letter(codeq, "mail")
    codeq(f"batch cancel {batch}")
    codeq.may_upgrade()
    assert codeq("dlq redrive mail --field changed") == "1"
    codeq.work("mail")
    assert codeq.states("mail") == ["COMPLETED"]


@pytest.mark.parametrize("repair", ["dlq redrive index", "task redrive {task}"])
def test_a_redrive_ignores_a_unique_key(codeq: Installation, repair: str) -> None:
    """The dead letter runs beside the newer task that holds its key."""
    unique = "--idempotency-key doc-3 --idempotency-mode until-ended"
    task = scenes.dead_letter(codeq, "index", unique)
    codeq(f"task create index 2 {unique}")
    codeq.may_upgrade()
    codeq(repair.format(task=task))
    assert codeq.states("index") == ["READY", "READY"]
    codeq.work("index", tasks=2)
    assert codeq.states("index") == ["COMPLETED", "COMPLETED"]


@pytest.mark.parametrize("repair", ["dlq redrive mail", "task redrive {task}"])
def test_a_redrive_ignores_a_lowered_size_limit(codeq: Installation, repair: str) -> None:
    """The limit applies only to new payloads."""
    task = scenes.dead_letter(codeq, "mail", payload="x" * 100)
    codeq("queue policy set mail --max-payload-bytes 10")
    codeq.may_upgrade()
    codeq(repair.format(task=task))
    assert codeq.states("mail") == ["READY"]


def test_a_redriven_task_runs_after_the_newer_ones_of_its_key(codeq: Installation) -> None:
    """It joins the end of its ordering key."""
    task = scenes.dead_letter(codeq, "mail", "--ordering-key ada", payload=1)
    codeq("task create mail 2 --ordering-key ada")
    codeq.may_upgrade()
    codeq(f"task redrive {task}")
    assert codeq("task claim mail --wait 30s --field payload") == "2"


def test_a_full_queue_refuses_a_batch(codeq: Installation) -> None:
    """A producer that waits after 429 continues when the queue has drained. A refused batch leaves no task."""
    codeq("queue policy set mail --max-pending 2")
    assert codeq.send("POST", "batches", PAIR) == (201, None)
    codeq.may_upgrade()
    assert [codeq.send("POST", "batches", PAIR) for _ in range(3)] == [(429, "queue_full")] * 3
    codeq.work("mail", tasks=2)
    assert codeq.send("POST", "batches", PAIR) == (201, None)
    assert codeq.states("mail") == ["COMPLETED", "COMPLETED", "READY", "READY"]


def test_a_quota_refuses_a_batch(codeq: Installation) -> None:
    """The quota of live tasks slows a producer down in the same way."""
    codeq("tenant quota default --max-tasks 2")
    assert codeq.send("POST", "batches", PAIR) == (201, None)
    codeq.may_upgrade()
    assert codeq.send("POST", "batches", PAIR) == (429, "quota_exceeded")
    codeq.work("mail", tasks=2)
    assert codeq.send("POST", "batches", PAIR) == (201, None)


def test_a_full_queue_refuses_additions_to_a_batch(codeq: Installation) -> None:
    """The additions of a producer and of a running task both succeed only after an operator has raised the limit."""
    codeq("queue policy set mail --max-pending 2")
    batch = codeq("batch create --field id", {"open": True, "tasks": [{"command": "list", "payload": 1}, *PAIR["tasks"]]})
    codeq.may_upgrade()
    task, token = codeq("task claim list --wait 30s --lease 10m --field id,leaseToken").split()
    additions = {f"batches/{batch}/tasks": PAIR, f"tasks/{task}/children": PAIR | {"leaseToken": token}}
    assert [codeq.send("POST", path, body) for path, body in additions.items()] == [(429, "queue_full")] * 2
    codeq("queue policy set mail --max-pending 6")
    for path, body in additions.items():
        codeq.post(f"/v1/codeq/{path}", body)
    codeq.wait_batch(batch, "OPEN", active=7)


def test_a_second_cancellation_ends_a_redriven_task(codeq: Installation) -> None:
    """The manual of 0.4.0 advises this after a redrive has started tasks of a cancelled batch."""
    task = scenes.cancelled_batch(codeq)
    codeq.may_upgrade()
    codeq(f"task redrive {task}")
    codeq(f"batch cancel {codeq.task(task)['batchId']}")
    codeq.wait_state(task, "CANCELLED")

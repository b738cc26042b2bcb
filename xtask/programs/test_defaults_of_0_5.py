"""Programs of 0.5.0 whose requests have the opposite meaning in 0.4.0. They work with their own data and with new data."""

from __future__ import annotations

import scenes
from harness import until
from installation import MIDWAY, NEW, UPGRADED, Installation, written_for

pytestmark = written_for("0.5.0", UPGRADED, MIDWAY, NEW)


def test_an_edit_clears_the_saved_steps(codeq: Installation) -> None:
    """The step runs again for the new payload."""
    task = scenes.dead_letter(codeq, "order", payload="ada.example.com", script=scenes.ORDER)
    codeq.may_upgrade()
    codeq(f"task edit {task} --payload", "ada@example.com")
    codeq(f"task redrive {task}")
    codeq.work("order", scenes.ORDER)
    assert (codeq.states("order"), scenes.charges(codeq)) == (["COMPLETED"], 2)


def test_a_redrive_clears_the_saved_steps_only_with_a_new_payload(codeq: Installation) -> None:
    """The second attempt uses the saved step, and the third one does not."""
    task = scenes.dead_letter(codeq, "order", payload="ada.example.com", script=scenes.ORDER)
    codeq.may_upgrade()
    for body, state, charges in [({}, "DEAD", 1), ({"payload": "ada@example.com"}, "COMPLETED", 2)]:
        codeq.post(f"/v1/codeq/tasks/{task}/redrive", body)
        codeq.work("order", scenes.ORDER)
        assert (codeq.states("order"), scenes.charges(codeq)) == ([state], charges)


def test_an_edit_discards_the_children(codeq: Installation) -> None:
    """The child of the old payload is cancelled, and the next attempt adds it again."""
    batch, task = scenes.dead_parent(codeq)
    codeq.may_upgrade()
    codeq(f"task edit {task} --payload", "winter")
    codeq(f"task redrive {task}")
    codeq.work("album", scenes.ALBUM)
    until(lambda: codeq.states("photo") == ["CANCELLED", "READY"], "the child is replaced")
    codeq.work("photo")
    codeq.wait_batch(batch, "SUCCEEDED", completed=2)


def test_a_redrive_undoes_what_followed_from_the_failure(codeq: Installation) -> None:
    """A dependent that has run runs again, a cancelled one starts, and `ended` is called again."""
    batch = scenes.failed_release(codeq)
    codeq.may_upgrade()
    codeq("dlq redrive build")
    for queue in ("build", "clean", "deploy", "ended"):
        codeq.work(queue)
    codeq.wait_batch(batch, "SUCCEEDED", completed=3)
    assert [len(codeq.tasks(queue)) for queue in ("clean", "deploy", "ended")] == [2, 1, 2]


def test_an_interval_counts_from_its_start(codeq: Installation) -> None:
    """A daily schedule runs at the time of its start, also if it is set again, and so does a new one."""
    assert scenes.times_of_daily_runs(codeq, "first") == {"14:23:11"}
    codeq.may_upgrade()
    assert scenes.times_of_daily_runs(codeq, "first") == scenes.times_of_daily_runs(codeq, "second") == {"14:23:11"}


def test_a_bulk_redrive_waits_for_a_full_queue(codeq: Installation) -> None:
    """It continues while a worker drains the queue, and skips nothing."""
    scenes.dead_letters_above_limit(codeq)
    operation = "/v1/codeq/operations/" + codeq("dlq redrive mail --detach --field id")
    until(lambda: codeq.get(operation).get("heldBy"), "the redrive waits")
    codeq.may_upgrade()
    codeq.work("mail", tasks=3)
    until(lambda: codeq.get(operation)["state"] == "SUCCEEDED", "the redrive has succeeded")
    assert codeq.states("mail") == ["COMPLETED"] * 3


def test_a_redrive_follows_the_rules_for_new_tasks(codeq: Installation) -> None:
    """A cancelled batch, a unique key and a size limit refuse a task. The last two can be repaired."""
    unique = "--idempotency-key doc-3 --idempotency-mode until-ended"
    tasks = [scenes.cancelled_batch(codeq), scenes.dead_letter(codeq, "index", unique)]
    tasks.append(scenes.dead_letter(codeq, "video", payload="x" * 100))
    codeq(f"task create index 2 {unique}")
    codeq("queue policy set video --max-payload-bytes 10")
    codeq.may_upgrade()
    refusals = [codeq.send("POST", f"tasks/{task}/redrive", {}) for task in tasks]
    assert refusals == [(409, "batch_sealed"), (409, "idempotency_conflict"), (413, "payload_too_large")]
    redrive = "dlq redrive --state DEAD --state CANCELLED --field changed,skipped"
    assert codeq(redrive).split() == ["0", "3"]
    codeq.work("index")
    codeq("queue policy set video --max-payload-bytes none")
    assert codeq(redrive).split() == ["2", "1"]


def test_a_redriven_task_runs_before_the_newer_ones_of_its_key(codeq: Installation) -> None:
    """It returns to its place in its ordering key."""
    task = scenes.dead_letter(codeq, "mail", "--ordering-key ada", payload=1)
    codeq("task create mail 2 --ordering-key ada")
    codeq.may_upgrade()
    codeq(f"task redrive {task}")
    assert codeq("task claim mail --wait 30s --field payload") == "1"


def test_a_batch_waits_for_a_full_queue(codeq: Installation) -> None:
    """New batches, additions and children are accepted, and all their tasks run."""
    pair = {"tasks": [{"command": "mail", "payload": 1}, {"command": "mail", "payload": 2}]}
    codeq("queue policy set mail --max-pending 2")
    batch = codeq("batch create --field id", {"open": True, "tasks": [{"command": "list", "payload": 1}, *pair["tasks"]]})
    assert codeq.send("POST", "batches", pair) == (201, None)
    codeq.may_upgrade()
    assert codeq.send("POST", "batches", pair) == (201, None)
    codeq(f"batch add {batch}", pair | {"seal": True})
    codeq.work("list", """codeq task spawn "$CODEQ_TASK_ID" '{"tasks": [{"command": "mail", "payload": 3}]}'""")
    assert codeq.states("mail") == ["READY"] * 2
    codeq.work("mail", tasks=9)
    codeq.wait_batch(batch, "SUCCEEDED", completed=6)

"""The failures that the programs of both releases repair, each with its own expectation."""

from __future__ import annotations

from installation import Installation

ORDER = """
codeq task step --name charge -- sh -c 'echo charged >> charges'
grep -q @
"""
"""A worker that charges a card, and then fails unless its payload is an address."""

ALBUM = """codeq task spawn "$CODEQ_TASK_ID" '{"tasks": [{"command": "photo", "payload": 1}]}' >&2"""
"""A worker that adds the same child in each attempt."""


def dead_letter(codeq: Installation, queue: str, options: str = "", payload: object = 1, script: str = "false") -> str:
    """Creates a task that dies in its first attempt, and returns its ID."""
    task = codeq(f"task create {queue} --max-attempts 1 --field id {options}", payload)
    codeq.work(queue, script)
    codeq.wait_state(task, "DEAD")
    return task


def charges(codeq: Installation) -> int:
    """Returns how often `ORDER` has charged the card."""
    return len((codeq.folder / "charges").read_text().split())


def dead_parent(codeq: Installation) -> tuple[str, str]:
    """Returns the IDs of a batch and of its task, which has died after `ALBUM` had added a child."""
    batch = codeq("batch create --field id", {"tasks": [{"command": "album", "payload": "summer", "maxAttempts": 1}]})
    codeq.work("album", ALBUM + "; false")
    codeq.wait_batch(batch, "RUNNING", dead=1, active=1)
    return batch, codeq.tasks("album")[0]["id"]


def dead_letters_above_limit(codeq: Installation) -> None:
    """Leaves three dead letters in the queue `mail`, which has capacity for one task."""
    for _ in range(3):
        dead_letter(codeq, "mail")
    codeq("queue policy set mail --max-pending 1")


def batch_with_dead_letter(codeq: Installation, queue: str) -> tuple[str, str]:
    """Returns the IDs of a failed batch and of its only task."""
    batch = codeq("batch create --field id", {"tasks": [{"command": queue, "payload": 1, "maxAttempts": 1}]})
    codeq.work(queue, "false")
    codeq.wait_batch(batch, "FAILED")
    return batch, codeq.tasks(queue)[0]["id"]


def cancelled_batch(codeq: Installation) -> str:
    """Cancels a batch whose task waits in the queue `mail`, and returns the ID of that task."""
    batch = codeq("batch create --field id", {"tasks": [{"command": "mail", "payload": 1}]})
    [task] = codeq.tasks("mail")
    codeq(f"batch cancel {batch}")
    codeq.wait_batch(batch, "CANCELLED", cancelled=1)
    return task["id"]


def failed_release(codeq: Installation) -> str:
    """Runs a batch whose `build` dies, so that `clean` runs, `deploy` is cancelled and `ended` is called. Returns its ID."""
    tasks = [
        {"name": "build", "command": "build", "payload": 1, "maxAttempts": 1},
        {"command": "clean", "payload": 1, "dependsOn": ["build"], "ifFailed": "run"},
        {"command": "deploy", "payload": 1, "dependsOn": ["build"], "ifFailed": "cancel"},
    ]
    batch = codeq("batch create --field id", {"tasks": tasks, "callbacks": {"ended": {"command": "ended", "payload": 1}}})
    codeq.work("build", "false")
    codeq.work("clean")
    codeq.work("ended")
    return batch


def times_of_daily_runs(codeq: Installation, name: str) -> set[str]:
    """Sets a daily schedule that has started at 14:23:11, and returns the times of day of its next runs."""
    codeq(f"schedule set report {name} --every 1d --start-at 2020-11-03T14:23:11Z")
    return {run["at"][11:19] for run in codeq.get(f"/v1/codeq/schedules/report/{name}")["nextRuns"]}

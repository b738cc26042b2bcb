"""Programs that work with the defaults of either release, and so also with new data."""

from __future__ import annotations

import base64
import hmac
import os
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer
from queue import Queue

import pytest
import scenes
from harness import LONGEST, LOOPBACK, request, until
from installation import MIDWAY, NEW, UPGRADED, VERSIONS, Installation, written_for

Serve = Callable[..., Installation]

SPREADING = {"CODEQ_SHARDS": "4", "CODEQ_SPREAD_QUEUES": "true"}
"""The variables of the Compose file of a cluster. 0.4.0 ignores the second one."""

PAGES = """
page=$(codeq task get --field savedState.page)
while [ "${page:=0}" -lt 3 ]; do
    page=$((page + 1))
    codeq task spawn "$CODEQ_TASK_ID" \\
        '{"tasks": [{"command": "credit", "payload": 5}, {"command": "page", "payload": '$page'}]}'
    [ "$page $CODEQ_TASK_ATTEMPT" != "2 $FAILS_BEFORE_SAVE" ]
    codeq task save "$CODEQ_TASK_ID" '{"page": '$page'}'
    [ "$page $CODEQ_TASK_ATTEMPT" != "2 $FAILS_AFTER_SAVE" ]
done >&2
"""
"""A worker that adds the same credit for each of three pages, and saves its cursor. The variables name an attempt."""


def create_over_http(codeq: Installation) -> None:
    """Creates four tasks in the queue `mail`. Those of the command line would all go to the home of a spread queue."""
    for _ in range(4):
        codeq.post("/v1/codeq/tasks", {"command": "mail", "payload": 1})


@written_for("0.4.0", UPGRADED, MIDWAY, NEW)
@pytest.mark.parametrize("failure", ["FAILS_AFTER_SAVE", "FAILS_BEFORE_SAVE"])
def test_a_task_that_continues_at_its_cursor_adds_each_child_once(codeq: Installation, failure: str) -> None:
    """The first attempt fails at the second page. Equal children of different pages are different tasks."""
    codeq("queue policy set import --backoff fixed --backoff-base 10ms")
    codeq("batch create", {"tasks": [{"command": "import", "payload": 1}]})
    codeq.work("import", f"{failure}=1; {PAGES}")
    codeq.may_upgrade()
    codeq.work("import", PAGES)
    [task] = codeq.tasks("import")
    assert task["state"] == "COMPLETED"
    codeq.wait_batch(task["batchId"], "RUNNING", completed=1)
    assert [len(codeq.tasks(queue)) for queue in ("credit", "page")] == [3, 3]


@written_for("0.5.0", UPGRADED, MIDWAY, NEW)
def test_a_task_that_starts_again_adds_only_new_children(codeq: Installation) -> None:
    """The request of the second attempt has one child more."""
    codeq("batch create", {"tasks": [{"command": "import", "payload": 1}]})
    for pages, end in [(2, "nack --delay 10ms"), (3, "complete")]:
        task, token = codeq("task claim import --wait 30s --lease 10m --field id,leaseToken").split()
        codeq(f"task spawn {task} --lease-token {token}", {"tasks": [{"command": "page", "payload": n} for n in range(pages)]})
        codeq(f"task {end} {task} --lease-token {token}")
        if pages == 2:
            codeq.may_upgrade()
    codeq.wait_batch(codeq.task(task)["batchId"], "RUNNING", completed=1, active=3)


@written_for("0.4.0", UPGRADED, NEW)
def test_a_schedule_runs_although_each_start_sets_it_again(codeq: Installation) -> None:
    """A program that restarts more often than the interval passes the present as the start."""

    def restart() -> bool:
        codeq(f"schedule set sync pull --every 2s --start-at {datetime.now(UTC).isoformat()}")
        return bool(codeq.tasks("sync"))

    until(restart, "the schedule has run")


@written_for("0.4.0", UPGRADED, NEW)
def test_a_queue_with_tasks_accepts_limits(serve: Serve) -> None:
    """The limits are exact when the earlier tasks have finished, and those tasks are not lost."""
    codeq = serve(**SPREADING)
    create_over_http(codeq)
    for limit in ("--max-in-flight 1", "--claims-per-minute 60000", "--max-pending 3"):
        codeq(f"queue policy set mail {limit}")
    codeq.work("mail", tasks=4)
    statuses = [codeq.send("POST", "tasks", {"command": "mail", "payload": 2})[0] for _ in range(4)]
    assert statuses == [202, 202, 202, 429]
    assert len(codeq("task claim mail --count 3 --wait 30s --lease 10m --field id").split()) == 1
    codeq("task claim mail", status=10)


@written_for("0.4.0", UPGRADED, NEW)
def test_an_import_keeps_the_limits_of_a_queue(serve: Serve) -> None:
    """The target has several shards. It also receives the schedule."""
    source, target = serve(), serve(**SPREADING)
    source("queue policy set mail --max-in-flight 2")
    source("schedule set mail yearly --cron @yearly")
    source.shell("seq 20 | codeq task create mail --lines")
    source("export tasks.jsonl")
    target("import tasks.jsonl")
    assert len(target("task claim mail --count 10 --wait 30s --lease 10m --field id").split()) == 2
    target("task claim mail", status=10)
    assert target("schedule list --field name") == "yearly"


@written_for("0.5.0", UPGRADED, MIDWAY, NEW)
def test_a_queue_without_limits_is_spread(serve: Serve) -> None:
    """A worker receives the tasks of all shards."""
    codeq = serve(**SPREADING)
    create_over_http(codeq)
    codeq.may_upgrade()
    assert codeq("queue get mail --field spread") == "true"
    codeq.work("mail", tasks=4)


@written_for("0.4.0", UPGRADED, NEW)
def test_the_results_of_a_batch_include_an_expired_one(codeq: Installation) -> None:
    """JSON has a row for each task, and the status is 0."""
    codeq("queue policy set brief --retention-completed 1s")
    batch = codeq("batch create --field id", {"tasks": [{"command": queue, "payload": 1} for queue in ("brief", "kept")]})
    [brief] = codeq.tasks("brief")
    for queue in ("brief", "kept"):
        codeq.work(queue, """echo '{"n": 7}'""")
    codeq.wait_batch(batch, "SUCCEEDED")
    until(lambda: request(codeq.url, "GET", f"/v1/codeq/tasks/{brief['id']}")[0] == 404, "the task is deleted")
    expired, kept = codeq(f"batch results {batch} -o json").splitlines()
    assert '"resultOmitted":true' in expired and '"n":7' in kept.replace(" ", "")


@written_for("0.4.0", UPGRADED, NEW)
def test_an_attempt_can_read_a_step_again(codeq: Installation) -> None:
    """The second step with the same name and command prints the saved output."""
    task = codeq("task create sync 1 --max-attempts 1 --field id")
    codeq.work("sync", "for _ in 1 2; do codeq task step --name login -- sh -c 'echo abc | tee -a logins'; done")
    assert codeq(f"task watch {task} --field result.output").count("abc") == 2
    assert (codeq.folder / "logins").read_text() == "abc\n"


@written_for("0.4.0", UPGRADED, NEW)
def test_an_export_can_be_filtered(serve: Serve) -> None:
    """An operator removes a task with `grep`."""
    source, target = serve(), serve()
    for payload in ("wanted", "poison"):
        source("task create mail", payload)
    source.shell("codeq export all.jsonl; grep -v poison all.jsonl > some.jsonl")
    target("import some.jsonl")
    [task] = target.tasks("mail")
    assert "wanted" in target(f"task get {task['id']} --field payload")


@written_for("0.4.0", UPGRADED, NEW)
def test_root_serves_the_data_of_another_user(codeq: Installation) -> None:
    """The tasks are still there."""
    assert os.geteuid() == 0, "this program needs root"
    codeq("task create mail 1")
    codeq.stop()
    codeq.run("chown", "-R", "1234", codeq.data)
    codeq.start()
    assert codeq.states("mail") == ["READY"]


@written_for("0.4.0", NEW)
def test_the_chart_ignores_an_unknown_value(codeq: Installation) -> None:
    """A pipeline passes the same values to each of its charts."""
    chart = VERSIONS / codeq.version / "deploy/helm/codeq"
    assert "kind: StatefulSet" in codeq.run(VERSIONS / "helm", "template", chart, "--set", "commonLabels.team=a")


@written_for("0.4.0", UPGRADED, NEW)
def test_a_previous_secret_signs_a_webhook(serve: Serve) -> None:
    """A receiver that knows only the previous secret finds its signature."""
    calls: Queue[tuple[bytes, str]] = Queue()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            start = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode()
            calls.put((start + self.rfile.read(int(self.headers["content-length"])), self.headers["webhook-signature"]))
            self.send_response(204)
            self.end_headers()

    current, previous = "current-secret-of-the-cluster", "previous-secret-of-the-cluster"
    codeq = serve(CODEQ_WEBHOOK_HMAC_SECRET=current, CODEQ_WEBHOOK_PREVIOUS_SECRETS=previous, CODEQ_WEBHOOK_TARGETS="127.0.0.0/8")
    with HTTPServer((LOOPBACK, 0), Receiver) as receiver:
        threading.Thread(target=receiver.handle_request, daemon=True).start()
        codeq(f"task create mail 1 --webhook http://{LOOPBACK}:{receiver.server_port}/")
        codeq.work("mail")
        signed, signatures = calls.get(timeout=LONGEST)
    for secret in (current, previous):
        assert "v1," + base64.b64encode(hmac.digest(secret.encode(), signed, "sha256")).decode() in signatures.split(), secret


@written_for("0.5.0", UPGRADED, NEW)
def test_the_table_of_errors_keeps_its_columns(codeq: Installation) -> None:
    """Scripts read the columns by position. Where the tables of the two releases differ, those of 0.5.0 count."""
    scenes.dead_letter(codeq, "mail")
    assert codeq("dlq groups").split()[:6] == ["FINGERPRINT", "COUNT", "QUEUE", "LAST", "WHERE", "ERROR"]

"""A graceful stop strands no task and costs no attempt."""

import threading
import time

import pytest
from harness import LONGEST, PASS, STOPS, Call, Run, Treatment, expect_timely, until

from codeq import Codeq
from codeq.worker import claims


def test_stops_of_a_busy_worker(app: Codeq) -> None:
    queue = "python.stops"
    ran: list[int] = []
    busy = threading.Event()

    @app.task(queue)
    def note(number: int) -> None:
        ran.append(number)
        busy.set()

    created = 0
    for stop in range(STOPS):
        if created - len(ran) < 100:
            app.create_many(queue, [{"number": created + number} for number in range(200)], max_attempts=1)
            created += 200
        busy.clear()
        with app.worker() as worker:
            assert busy.wait(LONGEST)
            time.sleep(stop % 10 / 2000)  # The stop meets the claims at different moments.
        assert worker.summary.lost == 0
        assert app.queues.get(queue).leased == 0
    counts = app.queues.get(queue)
    assert (counts.completed_total, counts.ready, counts.dead) == (len(ran), created - len(ran), 0)
    assert len(set(ran)) == len(ran)
    assert list(app.find(queue=queue, state="READY", attempts=1)) == []


@pytest.mark.parametrize("idle_after", [60, 0])
def test_tasks_whose_claim_is_answered_after_the_stop_are_returned(
    servers: Run, monkeypatch: pytest.MonkeyPatch, idle_after: float
) -> None:
    monkeypatch.setattr(claims, "IDLE_AFTER", idle_after)
    monkeypatch.setattr("codeq.worker.worker.CLAIM_END", LONGEST)

    def treat(call: Call) -> Treatment:
        if "claim" not in call.path:
            return PASS
        stopping.wait(LONGEST)
        return Treatment(delay=1)

    stopping = threading.Event()
    with servers.scene("late"):
        proxy = servers.proxy(servers.server, treat)
        app = Codeq(proxy.url)
        task = app.task(f"python.late-{idle_after}", max_attempts=1)(lambda: None).create()
        with app.worker() as worker:
            until(lambda: any("claim" in call.path for call in proxy.calls), "the claim is under way")
            stopping.set()
        found = app.get(task.id)
    assert (found.state, found.attempts, worker.summary.released) == ("READY", 0, 1)


def test_an_idle_worker_leaves_no_claim_behind_a_proxy(servers: Run, app: Codeq, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claims, "IDLE_AFTER", 0)
    monkeypatch.setattr("codeq.worker.worker.CLAIM_END", LONGEST)

    def waiters() -> int:
        return int(app.request("GET", "/v1/codeq/queues/python.idle")["waiters"])

    with servers.scene("idle"):
        behind = Codeq(servers.proxy(servers.server, lambda _: PASS).url)
        function = behind.task("python.idle")(lambda: None)
        with behind.worker():
            until(waiters, "the claim waits")
            begun = time.monotonic()
        expect_timely(time.monotonic() - begun < 3, "the claim was long")
        found = app.get(function.create().id)
    assert (found.state, found.attempts, waiters()) == ("READY", 0, 0)

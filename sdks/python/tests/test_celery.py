"""Real Celery workers on codeq."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from celery import Celery, chain, chord, group
from celery.exceptions import ChordError, NotRegistered, TaskRevokedError, WorkerLostError
from celery_site import LEASE, TESTS, Site, program
from harness import LONGEST, PASS, Run, Server, until
from kombu.exceptions import OperationalError

from codeq.celery.outcomes import RESULT_MAX
from codeq.celery.scheduled import REPLY_BYTES_MAX
from codeq.convert import dump

SUCCESSOR = "Codeq-Successor-Of"


@pytest.fixture(scope="module")
def site(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Has a worker that replaces its processes often, so that it forks while it holds leases, and that runs beat."""
    schedule = {"tick": {"task": "note", "schedule": 1, "args": ["tick"]}}
    site = Site([server], tmp_path_factory.mktemp("celery"), accept_content=["json", "pickle"], beat_schedule=schedule)
    with site.worker("--concurrency=2", "--max-tasks-per-child=10", "--beat"):
        yield site


def test_the_example_with_default_options(server: Server, tmp_path: Path) -> None:
    url, examples = server.url.replace("http", "codeq"), TESTS.parent / "examples"
    environment = {"CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": url, "PYTHONPATH": str(examples)}
    with program(["-m", "celery", "-A", "celery_orders", "worker"], tmp_path, environment) as worker:
        output = subprocess.check_output([sys.executable, examples / "celery_orders.py"], env=environment, text=True)
        assert output == "ada@example.com pays 21.00\n"
        worker.terminate()
        assert worker.wait(LONGEST) == 0
    assert not [line for line in (tmp_path / "log").read_text().splitlines() if "/MainProcess]" in line or "Traceback" in line]


def test_calls_and_failures_are_readable(site: Site) -> None:
    good, bad = (site.celery.send_task("divide", [6], {"by": by}) for by in (3, 0))
    assert good.get(LONGEST) == 2
    with pytest.raises(ZeroDivisionError):
        bad.get(LONGEST)
    assert site.ended(good).result == {"returned": "2.0"}
    task = site.ended(bad)
    assert list(task.payload.items())[:3] == [("task", "divide"), ("args", [6]), ("kwargs", {"by": 0})]
    assert task.labels == {"celery.task": "divide", "celery.id": bad.id}
    assert (task.state, task.error, task.error_type) == ("FAILED", "ZeroDivisionError: division by zero", "ZeroDivisionError")
    assert "return dividend / by" in (task.error_stack or "")


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}, {"compression": "zlib"}])
@pytest.mark.parametrize("value", [[Decimal("1.50"), datetime(2026, 1, 2), 2**70, b"\xff", "é"], float("inf"), "\udc80"])
def test_values_arrive_unchanged(site: Site, options: dict[str, str], value: object) -> None:
    assert site.call("echo", value, **options).delay().get(LONGEST) == value


def test_a_completion_needs_no_spare_space(site: Site) -> None:
    shown = site.ended(site.call("echo", 'é"' * RESULT_MAX).delay()).result
    assert RESULT_MAX / 2 < len(dump(shown)) <= RESULT_MAX


def test_a_returned_task_is_redelivered(site: Site) -> None:
    assert site.call("bounce").delay().get(LONGEST) == "again"


def test_tasks_that_do_not_run_fail(site: Site) -> None:
    expired, unknown = site.call("echo", 1, countdown=0.2, expires=0.1).delay(), site.call("missing").delay()
    for result, error, text in ((expired, TaskRevokedError, "expired"), (unknown, NotRegistered, "rejected")):
        with pytest.raises(error):
            result.get(LONGEST)
        assert text in (site.ended(result).error or "")
    payloads: list[object] = [7, {"task": "echo", "headers": 1}, {"task": []}]
    for payload in payloads:
        assert site.codeq.wait(site.codeq.create(site.queue, payload).id, LONGEST).state == "FAILED"


def test_an_error_of_codeq_crosses_processes(site: Site) -> None:
    result = site.call("send_too_much").delay()
    assert "Refused" in (site.ended(result).error_type or "")
    with pytest.raises(Exception, match="payload_too_large"):
        result.get(LONGEST)


def test_an_id_can_be_a_uuid(site: Site) -> None:
    task_id = uuid4()
    assert site.celery.send_task("echo", [1], task_id=task_id).get(LONGEST) == 1
    assert site.ended(site.celery.AsyncResult(str(task_id))).state == "COMPLETED"


def test_other_producers_call_tasks(site: Site) -> None:
    task = site.codeq.create(site.queue, {"task": "divide", "args": [1, 2]})
    assert site.celery.AsyncResult(task.id).get(LONGEST) == 0.5


def test_an_eta_waits_in_the_server(site: Site) -> None:
    eta = datetime.now(UTC).replace(microsecond=0) + timedelta(days=2)
    result = site.call("echo", 1, eta=eta).delay()
    [task] = site.tasks(result)
    assert (task.state, task.run_at, result.state) == ("DELAYED", eta, "PENDING")
    site.call("echo", "x" * REPLY_BYTES_MAX, eta=eta + timedelta(days=1)).delay()
    for _ in range(2):
        site.codeq.create(site.queue, "no call", run_at=eta)
    site.call("echo", 1).delay().get(LONGEST)
    [[shown]] = site.celery.control.inspect(timeout=LONGEST, limit=1).scheduled().values()
    assert (shown["eta"], shown["request"]["id"], shown["request"]["args"]) == (eta.isoformat(), result.id, [1])
    log = (site.folder / "log").read_text()
    assert "shows only 1 tasks" in log
    assert log.count("inspect scheduled omits") == 1


def test_workflows(site: Site) -> None:
    def echoes(count: int) -> Any:
        return group([site.call("echo", number) for number in range(count)], app=site.celery)

    def joined(*header: Any) -> Any:
        return chord(header, site.call("echo"), app=site.celery).delay().get(LONGEST)

    assert echoes(3).delay().get(LONGEST) == [0, 1, 2]
    assert joined(*echoes(20).tasks) == list(range(20))
    assert joined(site.call("echo", 9), site.call("echo", 8) | group([site.call("echo")] * 2, app=site.celery)) == [9, [8, 8]]
    assert joined(site.call("grow")) == ["grown", "added"]
    failed = chord([site.call("echo", 1), site.call("divide", 1, 0)], site.call("echo"), app=site.celery).delay()
    with pytest.raises(ChordError, match="ZeroDivisionError"):
        site.celery.AsyncResult(failed.id).get(LONGEST)


def test_a_chord_waits_for_all_tasks_beside_a_nested_group(server: Server, tmp_path: Path) -> None:
    """The worker has one slot, so no task can end while a chord is joined too early."""
    site = Site([server], tmp_path)

    def echo(*value: object) -> Any:
        return site.call("echo", *value)

    def pair(*value: object) -> Any:
        return group(echo(*value), echo(*value), app=site.celery)

    def joined(*header: Any) -> Any:
        return chord(header, echo(), app=site.celery).delay().get(LONGEST)

    with site.worker("--pool=solo"):
        assert joined(echo(1), echo(2) | pair()) == [1, [2, 2]]
        assert joined(echo(1) | pair(), echo(2) | pair()) == [[1, 1], [2, 2]]
        assert joined(echo(1), chord([echo(2)], pair(), app=site.celery)) == [1, [[2], [2]]]
        assert joined(chain(pair(1), app=site.celery), echo(2), chain(pair(3), app=site.celery)) == [[1, 1], 2, [3, 3]]


def test_remote_control_and_events(site: Site) -> None:
    site.call("echo", 1).delay().get(LONGEST)
    control, state = site.celery.control, site.celery.events.State()
    [[queue]] = control.inspect(timeout=LONGEST, limit=1).active_queues().values()
    assert queue["name"] == site.queue
    with site.celery.connection() as connection:
        receiver = site.celery.events.Receiver(connection, handlers={"*": state.event})
        events = receiver.consume(limit=None, timeout=LONGEST, wakeup=True)
        next(events)
        control.enable_events(reply=True, timeout=LONGEST, limit=1)
        result = site.call("hold", "terminated").delay()
        next(_ for _ in events if getattr(state.tasks.get(result.id), "state", None) == "STARTED")
        result.revoke(terminate=True)
        next(_ for _ in events if state.tasks[result.id].state == "REVOKED")
        events.close()
    assert site.ended(result).state == "CANCELLED"
    assert not [each for each in site.codeq.queues.list() if "pidbox" in each.name or "celeryev" in each.name]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_revocation_without_the_backend_fails_the_chord(site: Site, serializer: str) -> None:
    body = chord([site.call("note", "revoked", countdown=3600, serializer=serializer)], site.call("echo"), app=site.celery).delay()
    with Celery(set_as_current=False) as tool:
        # The worker misses the broadcast, like one that starts later.
        tool.conf.update(site.settings, result_backend=None, control_exchange="unheard")
        tool.control.revoke(body.parent[0].id)
    with pytest.raises(ChordError, match="TaskRevokedError"):
        site.celery.AsyncResult(body.id).get(LONGEST)
    assert body.parent[0].state == "REVOKED" and "revoked" not in site.runs()


def test_beat(site: Site) -> None:
    until(lambda: site.runs().count("tick") > 1, "two runs")


@pytest.mark.parametrize("pool", ["solo", "threads"])
def test_running_and_prefetched_tasks_keep_their_leases(server: Server, tmp_path: Path, pool: str) -> None:
    site = Site([server], tmp_path, broker_transport_options={"lease": LEASE})
    results = [site.call("hold", "running").delay(), site.call("note", "prefetched").delay()]
    # The threads pool takes all prefetched tasks at once, and cannot give one up.
    cancelled = site.call("note", "cancelled", countdown=3600 if pool == "threads" else None).delay()
    with site.worker(f"--pool={pool}", "--concurrency=1"):
        until(site.runs, "the first task runs")
        site.codeq.cancel(site.tasks(cancelled)[0].id)
        site.outlast_lease(LEASE)
        site.release()
        assert [(task.state, task.attempts) for task in map(site.ended, results)] == [("COMPLETED", 1)] * 2
        assert site.ended(cancelled).state == "CANCELLED"
    assert site.runs() == ["prefetched", "running"]


@pytest.mark.parametrize("patch", ["", "from gevent import monkey; monkey.patch_all()"], ids=["threads", "gevent"])
def test_the_thread_of_a_closed_channel_has_ended(server: Server, patch: str) -> None:
    script = f"""{patch}
import codeq.celery, kombu
for _ in range(20):
    with kombu.Connection({server.url.replace("http", "codeq")!r}) as connection:
        holder = connection.channel().holder
        holder.close()
        assert holder._loop.is_closed()
"""
    subprocess.run([sys.executable, "-c", script], check=True, timeout=LONGEST)


def test_greenlets_that_compute_keep_their_leases(server: Server, tmp_path: Path) -> None:
    with ExitStack() as stack:
        started = []
        for pool in ("gevent", "eventlet"):
            (tmp_path / pool).mkdir()
            named = server.url.replace("http://127.0.0.1", "codeq://localhost")
            site = Site([server], tmp_path / pool, broker_url=named, broker_transport_options={"lease": LEASE})
            started.append((site, site.call("compute", "once").delay(), stack.enter_context(site.worker(f"--pool={pool}"))))
        until(lambda: all(site.runs() for site, _, _ in started), "the tasks run")
        site.outlast_lease(LEASE)
        for site, result, worker in started:
            site.release()
            assert (result.get(LONGEST), site.ended(result).attempts, site.runs()) == ("once", 1, ["once"])
            assert until(site.celery.control.ping, "the worker answers")
            assert site.codeq.wait(site.codeq.create(site.queue, 7).id, LONGEST).state == "FAILED"
            worker.terminate()
            assert worker.wait(LONGEST) == 0
            assert "the payload needs the form" in (site.folder / "log").read_text()


def test_a_task_that_kills_its_process_becomes_a_dead_letter(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path, worker_lost_wait=0.1)
    task = site.codeq.create(site.queue, {"task": "crash"}, max_attempts=2)
    with site.worker("--hostname=w1@x", "--concurrency=2") as worker:
        dead = site.codeq.wait(task.id, LONGEST)
        assert (dead.state, site.runs()) == ("DEAD", ["crash"] * 2)
        assert "WorkerLostError" in (dead.error_type or "")
        assert (f"w1:x:{worker.pid}", 2) in [(each.name, each.slots) for info in site.codeq.workers() for each in info.instances]


@pytest.mark.parametrize("pool", ["prefork", "solo", "threads"])
def test_a_successor_names_the_lease_of_its_predecessor(servers: Run, tmp_path: Path, pool: str) -> None:
    with servers.scene(f"successors-{pool}"):
        proxy = servers.proxy(servers.server, lambda _: PASS)
        site = Site([servers.server], tmp_path)
        site.settings["broker_url"] = proxy.url.replace("http", "codeq")
        steps = chain(site.call("echo", "a"), site.call("extend", "b"))
        results = [site.call("flaky").delay(), steps.delay(), chord([site.call("echo", 1)], site.call("echo")).delay()]
        own_call = site.call("send_too_much").delay()
        with site.worker(f"--pool={pool}", "--concurrency=1"):
            assert [result.get(LONGEST) for result in results] == [1, "ab", [1]]
            site.ended(own_call)
            creations = [call for call in proxy.calls if call.is_create()]
            leases = {
                json.loads(call.body)["payload"]["task"]: lease for call in creations if (lease := call.headers.get(SUCCESSOR))
            }
            assert (sorted(leases), sum(SUCCESSOR in call.headers for call in creations)) == (["echo", "extend"], 2)
            assert leases["extend"].split()[0] == site.tasks(results[1].parent)[0].id
            named = [lease.split() for lease in leases.values()]
            reports = [dump({"taskId": task, "leaseToken": token})[:-1] for task, token in named]
            until(lambda: all(any(report in call.body for call in proxy.calls) for report in reports), "the leases end")
            assert not any(token.encode() in call.body for call in creations for _, token in named)


def test_a_full_server_drains(servers: Run, tmp_path: Path) -> None:
    with servers.scene("full"):
        site = Site([servers.own_server("--limits-max-live-tasks", "20")], tmp_path)
        results = [site.call("echo", number).delay() for number in range(20)]
        with pytest.raises(OperationalError, match="no_space"):
            site.call("echo", 20, retry=False).delay()
        assert results[0].state == "PENDING"
        with site.worker("--pool=solo"):
            assert [result.get(LONGEST) for result in results] == list(range(20))
            until(lambda: [task.state for task in site.codeq.find()] == ["COMPLETED"] * 20, "there is no other task")


def test_a_worker_stops_during_an_outage(servers: Run, tmp_path: Path) -> None:
    with servers.scene("outage"):
        server = servers.own_server()
        site = Site([server], tmp_path)
        with site.worker("--pool=solo") as worker:
            site.ended(site.call("echo", 1).delay())
            server.kill()
            until(lambda: "no heartbeats" in (tmp_path / "log").read_text(), "a heartbeat fails")
            worker.terminate()
            assert worker.wait(LONGEST) == 0


def test_a_lost_worker_repeats_only_late_acknowledgements(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path, broker_transport_options={"lease": LEASE})
    early, late, prefetched = (site.call(name, name).delay() for name in ("hold", "hold_late", "note"))
    with site.worker("--pool=threads", "--concurrency=2"):
        until(lambda: len(site.runs()) == 2 and site.tasks(early)[0].saved_state, "two tasks run")
    site.release()
    with site.worker("--pool=threads") as worker:
        assert [late.get(LONGEST), prefetched.get(LONGEST)] == ["hold_late", "note"]
        lost = site.ended(early)
        assert "the worker was lost" in (lost.error or "")
        assert site.runs() == ["hold", "hold_late", "hold_late", "note"]
        with pytest.raises(WorkerLostError):
            early.get(LONGEST)
        site.codeq.redrive(lost.id)
        assert site.ended(early).state == "COMPLETED"
        assert site.celery.AsyncResult(early.id).get(LONGEST) == "hold"
        [name] = [each.name for info in site.codeq.workers() for each in info.instances if each.name.endswith(f":{worker.pid}")]
        site.codeq.drain_worker(name)
        assert worker.wait(LONGEST) == 0


def test_a_warm_shutdown_finishes_running_tasks_and_returns_the_others(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path)
    running, prefetched = site.call("hold_late", "running").delay(), site.call("note", "prefetched").delay()
    with site.worker("--concurrency=1") as worker:
        until(site.runs, "the first task runs")
        worker.terminate()
        until(lambda: "Warm shutdown" in (tmp_path / "log").read_text(), "the worker stops")
        site.release()
        assert worker.wait(LONGEST) == 0
    assert site.tasks(running)[0].state == "COMPLETED"
    # The server may still lease the task to the ended claim. It then returns the task at once, without an attempt.
    until(lambda: [(task.state, task.attempts) for task in site.tasks(prefetched)] == [("READY", 0)], "the task is ready")


def test_each_task_runs_once_while_the_leader_is_killed(servers: Run, tmp_path: Path) -> None:
    lease = 5 + LEASE
    with servers.scene("celery"), ExitStack() as stack:
        cluster = servers.cluster()
        leader = cluster.leader()
        # The clients begin at the leader.
        site = Site(sorted(cluster.nodes, key=lambda node: node is not leader), tmp_path, broker_transport_options={"lease": lease})
        stack.enter_context(site.worker("--concurrency=4"))
        results = {name: site.call(name, name).delay() for name in ("hold", "hold_late")}
        until(lambda: len(site.runs()) == 2, "the long tasks run")
        for number in range(20):
            if number == 10:
                leader.kill()
            results[f"delayed{number}"] = site.call("note", f"delayed{number}", countdown=number / 10).delay()
            chain = site.call("note", f"chain{number}") | site.call("extend", "a") | site.call("extend", "b")
            results[f"chain{number}ab"] = chain.delay()
        site.outlast_lease(lease)
        site.release()
        assert [result.get(LONGEST) for result in results.values()] == list(results)
        until(lambda: site.codeq.queues.get(site.queue).completed_total == 82, "all tasks are completed")
        assert site.codeq.queues.get(site.queue).enqueued_total == 82
        assert site.runs() == sorted([*results, *(f"chain{number}{suffix}" for number in range(20) for suffix in ("", "a"))])

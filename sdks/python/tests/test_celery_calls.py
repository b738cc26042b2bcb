"""One Celery call is one task: its retries, its state on both sides, the policies of its queue, and a full server."""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import celery
import pytest
from celery import chord, group
from celery.exceptions import ChordError, TaskRevokedError, TimeLimitExceeded, WorkerLostError
from celery_site import LEASE, Site
from harness import IS_TIMED, LONGEST, PASS, Run, Server, problem, until

from codeq.celery.successors import POSTPONED
from codeq.celery.values import Values


@pytest.fixture(scope="module")
def site(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Has two workers of two queues, so that both see each end."""
    site = Site([server], tmp_path_factory.mktemp("celery"), worker_lost_wait=0.1)
    flags = ["--concurrency=1", f"--queues={site.queue},{site.queue}.other"]
    with site.worker("--hostname=a@x", *flags), site.worker("--hostname=b@x", *flags):
        yield site


def set_policy(site: Site, **members: object) -> None:
    site.codeq.request("PATCH", f"/v1/codeq/admin/topics/{site.queue}", members)


def states(site: Site, result: Any) -> list[str]:
    """Returns the final state of each task of a call."""
    found = site.codeq.find(labels={"celery.id": result.id}, order="created")
    return [site.codeq.wait(task.id, LONGEST).state for task in found]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_redrive_runs_only_the_failed_call(server: Server, tmp_path: Path, pool: str) -> None:
    site = Site([server], tmp_path)
    set_policy(site, maxAttempts=1)
    good, bad = site.call("mail", "good", 2).delay(), site.call("mail", "bad", 99).delay()
    with site.worker(f"--pool={pool}", "--concurrency=2"):
        assert [(task.state, task.attempts) for task in map(site.ended, (good, bad))] == [("COMPLETED", 3), ("FAILED", 5)]
        assert good.get(LONGEST) is False
        retries = [each for each in site.codeq.history(site.ended(good).id) if each.type == "retry"]
        assert [(each.error_type, "no route" in (each.reason or "")) for each in retries] == [("ConnectionError", True)] * 2
        site.release()
        site.codeq.retry_many(queue=site.queue)
        until(lambda: site.ended(bad).state == "COMPLETED", "the redrive succeeds")
    assert (site.runs(), len(list(site.codeq.find(queue=site.queue)))) == (["bad", "good"], 2)


def test_a_retry_keeps_its_countdown_and_can_be_cancelled(site: Site) -> None:
    result = site.celery.send_task("again", [1], {"countdown": 3600, "args": [2]})
    [task] = until(lambda: [task for task in site.tasks(result) if task.state == "DELAYED"], "the retry waits")
    assert (task.payload["args"], task.payload["headers"]["retries"], result.state) == ([2], 1, "RETRY")
    assert task.run_at and 3590 < (task.run_at - task.created_at).total_seconds() < 3600 + LONGEST
    site.codeq.cancel(task.id)
    until(lambda: site.celery.backend.stored_meta(result.id)["status"] == "REVOKED", "a worker stores the state")


def test_a_retry_that_is_a_new_task_leaves_no_failed_one(site: Site) -> None:
    for options in ({"queue": f"{site.queue}.other"}, {"throw": False}):
        result = site.celery.send_task("again", [1], options)
        assert result.get(LONGEST) == 1
        until(lambda: states(site, result) == ["COMPLETED"] * 2, "both tasks are completed")  # noqa: B023 - it runs at once


@pytest.mark.parametrize("option", ["queue", "throw"])
def test_a_retry_as_a_new_task_does_not_escape_a_cancellation(server: Server, tmp_path: Path, option: str) -> None:
    site = Site([server], tmp_path)
    result = site.celery.send_task("retry_when_released", ["first"], {option: option == "queue" and f"{site.queue}.other"})
    with site.worker("--concurrency=1"):
        until(site.runs, "the function runs")
        site.codeq.cancel(site.tasks(result)[0].id)
        site.release()
        with pytest.raises(TaskRevokedError):
            result.get(LONGEST)
    assert (states(site, result), site.runs()) == (["CANCELLED"], ["first"])


def test_a_retry_that_the_server_refuses_fails_its_call(site: Site) -> None:
    result = site.celery.send_task("again", [1], {"countdown": 10**9})
    with pytest.raises(WorkerLostError, match="cannot retry"):
        result.get(LONGEST)
    assert states(site, result) == ["FAILED"]


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="needs retry_on_worker_lost")
def test_a_retry_of_the_main_process(site: Site) -> None:
    result = site.call("crash_once").delay()
    assert (result.get(LONGEST), states(site, result)) == (1, ["COMPLETED"])


def test_a_retry_is_a_new_task_if_the_server_cannot_resubmit(servers: Run, tmp_path: Path) -> None:
    with servers.scene("no_space"):
        proxy = servers.proxy(servers.server, lambda call: problem(507, "no_space") if "resubmit" in call.path else PASS)
        site = Site([servers.server], tmp_path, broker_url=proxy.url.replace("http", "codeq"))
        with site.worker("--pool=solo"):
            result = site.call("flaky").delay()
            assert (result.get(LONGEST), states(site, result)) == (1, ["COMPLETED"] * 2)


def test_a_cancellation_fails_the_chord_once_and_a_redrive_continues_it(site: Site) -> None:
    other = f"{site.queue}.other"
    site.codeq.queues.pause(other)
    header = [site.call("note", "first"), site.call("note", "second", queue=other) | site.call("extend", "+")]
    body = chord(header, site.call("echo").on_error(site.call("on_error")), app=site.celery).delay()
    [task] = site.codeq.find(queue=other, state="READY")
    site.codeq.cancel(task.id)
    with pytest.raises(ChordError, match="TaskRevokedError"):
        site.celery.AsyncResult(body.id).get(LONGEST)
    with pytest.raises(TaskRevokedError):
        site.celery.AsyncResult(body.parent[1].id).get(LONGEST)
    site.codeq.queues.resume(other)
    site.codeq.redrive(task.id)
    until(lambda: site.celery.AsyncResult(body.id).successful(), "the body runs")
    assert site.celery.AsyncResult(body.id).get(LONGEST) == ["first", "second+"]
    assert [site.runs().count(name) for name in ("first", "second", f"{body.id}:ChordError")] == [1, 1, 1]


def test_a_dead_letter_fails_its_call_once(site: Site) -> None:
    payload = {"task": "crash", "embed": {"errbacks": [site.call("on_error")]}}
    task = site.codeq.create(site.queue, payload, max_attempts=1)
    until(lambda: f"{task.id}:WorkerLostError" in site.runs(), "the error callback runs")
    with pytest.raises(WorkerLostError, match="dead letter"):
        site.celery.AsyncResult(task.id).get(LONGEST)
    later = site.codeq.create(site.queue, payload, max_attempts=1)
    until(lambda: f"{later.id}:WorkerLostError" in site.runs(), "another round has passed")
    assert site.runs().count(f"{task.id}:WorkerLostError") == 1


def test_a_task_that_expires_at_the_server_is_revoked(site: Site) -> None:
    site.codeq.queues.pause(queue := f"{site.queue}.other")
    task = site.codeq.create(queue, {"task": "echo", "args": [1]}, expires_in=0.1)
    until(lambda: site.celery.backend.stored_meta(task.id)["status"] == "REVOKED", "a worker stores the state")
    site.codeq.queues.resume(queue)


def test_a_call_that_has_succeeded_does_not_run_after_a_redrive(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path)
    set_policy(site, maxAttempts=1)
    result = site.call("note", "again").delay()
    # A worker stores the result, and is lost before it reports the outcome.
    site.codeq.request("POST", "/v1/codeq/tasks/claim", {"commands": [site.queue], "leaseSeconds": 1})
    site.celery.backend.mark_as_done(result.id, "once")
    site.codeq.redrive(site.ended(result).id)
    with site.worker("--pool=solo"):
        assert (site.ended(result).state, site.runs()) == ("COMPLETED", [])


def test_the_success_of_an_earlier_call_with_the_same_id_does_not_count(site: Site) -> None:
    site.celery.backend.mark_as_done(call := uuid4().hex, "earlier")
    result = site.call("note", call, task_id=call, countdown=3600).delay()
    task = site.codeq.cancel(site.tasks(result)[0].id)
    site.codeq.redrive(task.id)
    assert (site.ended(result).state, site.runs().count(call)) == ("COMPLETED", 1)


def test_a_delayed_call_can_run_now(site: Site) -> None:
    result = site.call("echo", 1, countdown=3600).delay()
    site.codeq.retry_many(queue=site.queue, state="DELAYED", labels={"celery.id": result.id})
    assert result.get(LONGEST) == 1


@pytest.mark.parametrize("end", ["cancellation", "time limit"])
def test_a_function_whose_attempt_has_ended_does_not_continue_its_workflow(server: Server, tmp_path: Path, end: str) -> None:
    site = Site([server], tmp_path)
    if end == "time limit":
        set_policy(site, maxRunSeconds=LEASE / 4, maxAttempts=1)
    last = (site.call("hold", "charge") | site.call("extend", "+")).delay()
    with site.worker("--pool=threads", "--concurrency=1"):
        until(site.runs, "the task runs")
        if end == "cancellation":
            site.outlast_lease(1)
            site.codeq.cancel(site.tasks(last.parent)[0].id, force=True)
        with pytest.raises((TaskRevokedError, WorkerLostError)):
            site.celery.AsyncResult(last.id).get(LONGEST)
        site.release()
        assert site.call("echo", 1).delay().get(LONGEST) == 1, "the only thread has left the function"
        assert (site.tasks(last), site.celery.AsyncResult(last.parent.id).successful()) == ([], False)


def test_an_unknown_task_ends_its_chain(site: Site) -> None:
    last = (site.call("unknown") | site.call("echo")).delay()
    with pytest.raises(WorkerLostError, match="does not know the task"):
        site.celery.AsyncResult(last.id).get(LONGEST)


def test_a_failure_after_a_retry_leaves_no_failed_task(site: Site) -> None:
    result = site.celery.send_task("retry_and_fail")
    until(lambda: states(site, result) == ["COMPLETED"] * 2, "both tasks are completed")


def assert_retried_once(site: Site, result: Any) -> None:
    until(lambda: site.celery.AsyncResult(result.id).successful(), "the retry succeeds")
    assert set(states(site, result)) == {"COMPLETED"}
    assert [run for run in site.runs() if result.id in run] == [f"{result.id}:{run}" for run in ("0", "1", "retried")]


@pytest.mark.parametrize("name", ["retry_and_stop", "retry_and_stop_late"])
@pytest.mark.parametrize("how", ["hang", "kill process", "exit"])
def test_a_retry_survives_the_end_of_its_process(site: Site, name: str, how: str) -> None:
    assert_retried_once(site, site.call(name, how, time_limit=LEASE / 4).delay())


def test_a_retry_that_is_too_large_to_save_is_sent_at_once(site: Site) -> None:
    result = site.call("retry_and_stop", "hang", "x" * 100_000, time_limit=LEASE / 4).delay()
    assert_retried_once(site, result)
    assert len(site.tasks(result)) == 1


@pytest.mark.parametrize("how", ["kill worker", "hang"])
def test_a_retry_survives_a_lost_worker_and_a_cold_shutdown(server: Server, tmp_path: Path, how: str) -> None:
    site = Site([server], tmp_path, broker_transport_options={"lease": LEASE / 4})
    result = site.call("retry_and_stop", how).delay()
    with site.worker("--concurrency=1") as worker:
        until(lambda: len(site.runs()) == 2, "the function has retried")
        worker.send_signal(signal.SIGQUIT)
        worker.wait(LONGEST)
    with site.worker("--concurrency=1"):
        assert_retried_once(site, result)


def test_tasks_with_their_own_strategy_end(server: Server, tmp_path: Path) -> None:
    """The worker has one slot, and the limit allows no prefetching."""
    site = Site([server], tmp_path)
    set_policy(site, limits={"maxInFlight": 10})
    results = [site.call("pair", name).delay() for name in "ab"]
    with site.worker("--concurrency=1"):
        assert ([site.ended(result).state for result in results], site.runs()) == (["COMPLETED"] * 2, ["a+b"])


def test_a_time_limit_counts_from_the_start(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path)
    set_policy(site, maxRunSeconds=LEASE / 2)
    results = [site.call("rest", name, LEASE / 5).delay() for name in "abcd"]
    results += [site.call("paced", name).delay() for name in "efghijk"[: LEASE // 3 + 2]]
    hung = site.call("hold_late", "z").delay()
    # A busy machine can stall the worker for longer than the normal margin.
    with site.worker("--concurrency=1", *([] if IS_TIMED else ["--include=celery_margin"])):
        assert {(task.state, task.attempts) for task in map(site.ended, results)} == {("COMPLETED", 1)}
        with pytest.raises(TimeLimitExceeded):
            hung.get(LONGEST)
        assert (site.ended(hung).state, len(site.runs())) == ("FAILED", len(results) + 1)


def test_a_busy_worker_prefetches_nothing_that_a_limit_counts(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path)
    set_policy(site, limits={"claimsPerMinute": 600, "claimBurst": 100})
    results = [site.call("hold", "first").delay(), *(site.call("note", "later").delay() for _ in range(3))]
    with site.worker("--concurrency=1"):
        until(site.runs, "the first task runs")
        site.outlast_lease(1)
        assert site.codeq.queues.get(site.queue).leased == 1
        site.release()
        assert {site.ended(result).state for result in results} == {"COMPLETED"}


def test_a_lost_worker_uses_no_attempt_of_its_prefetched_tasks(server: Server, tmp_path: Path) -> None:
    site = Site([server], tmp_path, broker_transport_options={"lease": LEASE})
    set_policy(site, maxAttempts=1)
    killer, *others = site.call("kill_worker").delay(), *(site.call("note", name).delay() for name in "abc")
    with site.worker("--concurrency=1") as worker:
        worker.wait(LONGEST)
    assert site.codeq.queues.get(site.queue).leased == 4
    with site.worker("--concurrency=1"):
        assert [(task.state, task.attempts) for task in map(site.ended, others)] == [("COMPLETED", 1)] * 3
        with pytest.raises(WorkerLostError):
            killer.get(LONGEST)
    assert site.runs() == ["a", "b", "c", "kill_worker"]


def test_a_full_server_postpones_what_continues_a_workflow(servers: Run, tmp_path: Path) -> None:
    is_full = [True]
    with servers.scene("postponed"):
        server = servers.own_server()
        proxy = servers.proxy(server, lambda call: problem(507, "no_space") if is_full and call.is_create() else PASS)
        site = Site([server], tmp_path)
        site.settings["broker_url"] = proxy.url.replace("http", "codeq")
        fan = group([site.call("extend", suffix) for suffix in "bc"], app=site.celery)
        results = [(site.call("note", "a") | fan | site.call("echo")).delay(), site.call("flaky").delay()]
        results += [chord([site.call("echo", 1)], site.call("echo"), app=site.celery).delay()]
        with site.worker("--concurrency=1"):
            until(lambda: site.codeq.queues.get(site.queue).completed_total == 3, "the worker is not blocked")
            postponed = Values(site.codeq, "celery.results")
            assert len(postponed.members(POSTPONED)) == 3
            is_full.clear()
            assert [result.get(LONGEST) for result in results] == [["ab", "ac"], 1, [1]]
            until(lambda: not postponed.members(POSTPONED), "no task is postponed")
    assert site.runs() == ["a", "ab", "ac"]

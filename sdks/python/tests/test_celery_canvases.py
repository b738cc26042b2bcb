"""Random workflows with retries, failures and revocations. `CODEQ_CANVAS_SEEDS=50` runs more seeds."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from celery import Celery
from celery.exceptions import TimeoutError as ResultTimeout
from celery_canvases import HELD, OTHER, Workflows, events_in
from celery_site import TESTS, program
from harness import LONGEST, Run, until
from harness.servers import free_ports

from codeq import Codeq

SEEDS = range(int(os.environ.get("CODEQ_CANVAS_SEEDS", "1")))
COUNT = 25
"""Number of workflows for each seed."""
OTHER_SDK = os.environ.get("CODEQ_OTHER_SDK")
"""The folder of another release of the SDK, which one of the two workers then uses."""


class Broker:
    """A broker that is also the result backend, with a folder for its workers."""

    def __init__(self, url: str, folder: Path, is_idle: Callable[[], bool]) -> None:
        """`is_idle` says that no task waits or runs, except in `HELD`."""
        self.folder, self._is_idle = folder, is_idle
        self._settings = {"broker_url": url, "result_backend": url, "task_acks_late": True, "worker_proc_alive_timeout": LONGEST}
        if url.startswith("codeq"):
            self._settings["broker_transport"] = "codeq.celery:Transport"
        self.celery = Celery(set_as_current=False)
        self.celery.conf.update(self._settings)
        folder.mkdir()

    @contextmanager
    def workers(self, *queues: str, other_sdk: str | None = None) -> Iterator[None]:
        def worker(name: str, path: str) -> Any:
            flags = ["--concurrency=2", f"--hostname={name}@x", f"--queues={','.join(['celery', OTHER, *queues])}"]
            environment = {"PROBE_SETTINGS": json.dumps(self._settings), "PYTHONPATH": path, "C_FORCE_ROOT": "1"}
            return program(["-m", "celery", "-A", "celery_canvases", "worker", *flags], self.folder, environment)

        with worker("a", str(TESTS)), worker("b", os.pathsep.join(filter(None, [str(TESTS), other_sdk]))):
            until(lambda: len(self.celery.control.ping(timeout=0.2)) == 2, "the workers answer")
            yield

    def revoke(self, names: list[str]) -> None:
        assert len(self.celery.control.revoke(names, reply=True, limit=2, timeout=LONGEST)) == 2

    def drain(self) -> None:
        until(self._is_idle, "all tasks have ended")

    def states(self, names: list[str]) -> dict[str, tuple[str, Any]]:
        metas = {name: self.celery.backend.get_task_meta(name, cache=False) for name in names}
        return {name: (meta["status"], meta["status"] == "SUCCESS" and meta["result"]) for name, meta in metas.items()}


@contextmanager
def on_redis(folder: Path) -> Iterator[Broker]:
    [port] = free_ports(1)
    client: Any = redis.Redis("127.0.0.1", port)

    def is_idle() -> bool:
        # A worker takes a message, and then records it as unacknowledged.
        before = client.dbsize()
        is_empty = not any(client.pipeline().llen("celery").llen(OTHER).hlen("unacked").execute())
        active = broker.celery.control.inspect(timeout=LONGEST, limit=2).active() if is_empty else {}
        return is_empty and not any(active.values()) and not client.exists("unacked", "celery", OTHER) and client.dbsize() == before

    with subprocess.Popen(["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""], cwd=folder.parent) as process:
        try:
            until(lambda: answers(client), "Redis starts")
            broker = Broker(f"redis://127.0.0.1:{port}", folder, is_idle)
            # Otherwise each result unsubscribes when it is collected, also after the end of Redis.
            broker.celery.backend.remove_pending_result = lambda _: None
            yield broker
        finally:
            process.kill()


def answers(client: Any) -> bool:
    with suppress(redis.ConnectionError):
        return bool(client.ping())
    return False


def on_codeq(client: Codeq, url: str, folder: Path) -> Broker:
    def is_idle() -> bool:
        return all(task.queue == HELD and task.state != "LEASED" for task in client.find(state=["READY", "DELAYED", "LEASED"]))

    return Broker(url.replace("http", "codeq"), folder, is_idle)


def expect_ends(results: list[Any]) -> None:
    for result in results:
        try:
            result.get(LONGEST)
        except Exception as error:
            assert not isinstance(error, ResultTimeout), result


def run_with_revocations(broker: Broker, seed: int, other_sdk: str | None = None) -> tuple[Any, Any, list[Any]]:
    """Returns what has run, the state of each step, and the results.

    The steps that are revoked late wait in a queue without workers.
    """
    workflows = Workflows(broker.celery, seed, hazard="revoke")
    canvases = [workflows.next() for _ in range(COUNT)]
    with broker.workers(other_sdk=other_sdk):
        broker.revoke(workflows.early)
        results = [canvas.delay() for canvas in canvases]
        broker.drain()
        broker.revoke(workflows.late)
        assert len(broker.celery.control.add_consumer(HELD, reply=True, limit=2, timeout=LONGEST)) == 2
        with broker.celery.connection() as connection:
            until(lambda: not connection.default_channel.queue_declare(HELD).message_count, "the revoked steps are discarded")
        broker.drain()
    return events_in(broker.folder), broker.states(workflows.names), results


@pytest.mark.parametrize("seed", SEEDS)
def test_redis_and_codeq_give_the_same_results(servers: Run, tmp_path: Path, seed: int) -> None:
    with on_redis(tmp_path / "redis") as broker:
        expected_events, expected, _ = run_with_revocations(broker, seed)
    with servers.scene("canvases"):
        server = servers.own_server()
        events, found, results = run_with_revocations(on_codeq(Codeq(server.url), server.url, tmp_path / "codeq"), seed, OTHER_SDK)
        if not OTHER_SDK:
            expect_ends(results)
    # Redis leaves callers waiting for the steps after a revoked one or after a failed inner chord. Here those steps end.
    for name in list(found):
        if expected[name][0] in ("PENDING", "REVOKED") and found[name][0] in ("FAILURE", "REVOKED"):
            found[name] = expected[name]
            if f"{name} calls back" not in expected_events:
                assert events.pop(f"{name} calls back", 1) == 1
    assert found == expected
    assert events == expected_events
    assert {"SUCCESS", "FAILURE", "REVOKED"} <= {state for state, _ in found.values()}


@pytest.mark.parametrize("seed", SEEDS)
def test_cancellations_end_all_waits_and_redrives_repeat_no_success(servers: Run, tmp_path: Path, seed: int) -> None:
    """In the end, the results must be those of a run on Redis in which nothing fails."""
    with on_redis(tmp_path / "redis") as broker, broker.workers():
        (broker.folder / "mended").touch()
        workflows = Workflows(broker.celery, seed, hazard="none")
        for _ in range(COUNT):
            workflows.next().delay()
        broker.drain()
        expected = broker.states(workflows.names)
    with servers.scene("redrives"):
        client = Codeq((server := servers.own_server()).url)
        broker = on_codeq(client, server.url, tmp_path / "codeq")
        workflows = Workflows(broker.celery, seed, hazard="cancel")
        client.queues.pause(HELD)
        with broker.workers(HELD):
            results = [workflows.next().delay() for _ in range(COUNT)]
            broker.drain()
            for task in list(client.find(queue=HELD)):
                client.cancel(task.id)
            expect_ends(results)
            (broker.folder / "mended").touch()
            client.queues.resume(HELD)
            ended = list(client.find(state=["CANCELLED", "FAILED", "DEAD"]))
            assert {task.state for task in ended} == {"CANCELLED", "FAILED"}
            for task in ended:
                client.redrive(task.id)
            until(lambda: not any(client.find(state=["READY", "DELAYED", "LEASED"])), "all tasks have ended")
        assert broker.states(workflows.names) == expected
        assert not any(client.find(state=["CANCELLED", "FAILED", "DEAD"]))
    assert {count for event, count in events_in(broker.folder).items() if not event.endswith("retries")} == {1}

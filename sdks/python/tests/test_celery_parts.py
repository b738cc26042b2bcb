"""The transport and the result backend without a Celery worker."""

from __future__ import annotations

import os
import pickle
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import timedelta
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest
from celery import Celery
from celery.app.task import Context
from celery.exceptions import ChordError, ImproperlyConfigured
from celery.exceptions import TimeoutError as ResultTimeout
from harness import LONGEST, Run, Server, until
from kombu import Connection, Exchange, Queue
from kombu.exceptions import OperationalError

from codeq import Codeq, Refused, Unavailable
from codeq.celery.backend import CHORD_LIFETIME_MIN
from codeq.celery.chords import Chord, Part
from codeq.celery.entries import KEY_MAX, Entries
from codeq.celery.messages import LABEL_MAX
from codeq.celery.order import STRATEGIES
from codeq.celery.settings import Settings
from codeq.worker.claims import CLAIM_MAX, QUEUES_MAX

TRANSPORT = "codeq.celery:Transport"


def url_of(server: Server) -> str:
    return server.url.replace("http", "codeq")


@pytest.fixture
def queue() -> str:
    return f"kombu.{uuid4().hex}"


@pytest.fixture
def celery(server: Server, queue: str) -> Iterator[Any]:
    with Celery(broker=url_of(server), backend=url_of(server)) as celery:
        celery.conf.update(broker_transport=TRANSPORT, task_default_queue=queue)
        yield celery


@pytest.mark.parametrize(("is_reversed", "expected"), [(False, [9, 5, 0]), (True, [0, 5, 9])])
def test_priorities(server: Server, queue: str, is_reversed: bool, expected: list[int]) -> None:
    with Connection(url_of(server), transport=TRANSPORT, transport_options={"reverse_priorities": is_reversed}) as connection:
        simple = connection.SimpleQueue(f"{queue}@höst")
        for priority in (5, 0, 9):
            simple.put(priority, priority=priority)
        assert [simple.get_nowait().payload for _ in expected] == expected


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("idle", [0, QUEUES_MAX])
def test_the_order_of_queues(server: Server, app: Codeq, queue: str, strategy: str, idle: int) -> None:
    """The queue `b` has a backlog, and is listed first. `idle` empty queues lie between the two."""
    for name in "bbbba":
        app.create(f"{queue}.{name}", {"body": f'"{name}"'})
    received: list[str] = []
    names = [f"{queue}.{name}" for name in ("b", *(f"a{number}" for number in range(idle)), "a")]
    with Connection(url_of(server), transport=TRANSPORT, transport_options={"queue_order_strategy": strategy}) as connection:
        # A message of another queue uses up the prefetch until all queues are consumed.
        app.create(queue, {"body": '""'})
        callbacks = [lambda body, _: received.append(body), lambda _, message: message.ack()]
        connection.Consumer([Queue(queue)], prefetch_count=1, callbacks=callbacks).consume()
        until(lambda: app.queues.get(queue).leased, "a claim")
        connection.Consumer([Queue(name) for name in names], callbacks=callbacks).consume()
        for _ in range(6):
            connection.drain_events(timeout=LONGEST)
    assert "".join(received) == {"round_robin": "babbb", "priority": "bbbba", "sorted": "abbbb"}[strategy]


@pytest.mark.parametrize(("prefetch", "held"), [(3, 3), (0, CLAIM_MAX)])
def test_the_prefetch_is_limited_and_returned(celery: Any, app: Codeq, queue: str, prefetch: int, held: int) -> None:
    app.create_many(queue, [{"body": "1"}] * 15)
    with celery.connection() as connection:
        connection.Consumer([Queue(queue)], prefetch_count=prefetch).consume()
        assert until(lambda: app.queues.get(queue).leased, "a claim") == held
    assert app.queues.get(queue).ready == 15
    assert celery.control.purge() == 15


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_leaves_the_leases_alone(celery: Any, app: Codeq, queue: str) -> None:
    task = app.create(queue, {"body": "1"})
    with celery.connection() as connection:
        message = connection.SimpleQueue(queue).get(timeout=LONGEST)
        if not (child := os.fork()):
            try:
                connection.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert app.get(task.id).state == "LEASED"
        message.ack()
    assert app.get(task.id).state == "COMPLETED"


def test_routes_and_what_reaches_no_queue(celery: Any, app: Codeq, queue: str) -> None:
    topics = Exchange("topics", "topic")
    celery.conf.task_queues = [Queue(queue), Queue(f"{queue}.eu", topics, "eu.#")]
    celery.send_task("n" * 200, exchange=topics, routing_key="eu.mail")
    [task] = app.find(queue=f"{queue}.eu")
    assert task.labels["celery.task"] == "n" * LABEL_MAX
    with pytest.raises(LookupError, match=r"us\.mail"):
        celery.send_task("mail", exchange=topics, routing_key="us.mail")
    with pytest.raises(NotImplementedError, match="remote control"):
        celery.control.revoke("1")
    with pytest.raises(Refused, match="payload_too_large"):
        celery.send_task("mail", ["x" * (1 << 20)])


def test_settings(servers: Run, server: Server) -> None:
    settings = Settings.read(["codeqs://:a%2Fb@one:1", "codeq://two:2/"], {"max_retries": 1})
    assert (settings.endpoints, settings.token) == (["https://one:1", "http://two:2"], "a/b")
    for url, options in (("redis://:secret@one", {}), ("codeq://one/0", {}), ("codeq://", {}), ("codeq://one", {"lease": 0})):
        with pytest.raises(ImproperlyConfigured) as error:
            Settings.read([url], options)
        assert "secret" not in str(error.value)
    for name in ("retry_for", "queue_order_strategy", "token_file", "worker_token_file"):
        with pytest.raises(ImproperlyConfigured, match=f"option {name} "):
            Settings.read(["codeq://one"], {name: "wrong"}).worker()
    with pytest.raises(ImproperlyConfigured, match="codeqs"):
        Connection(url_of(server), transport=TRANSPORT, ssl=True).connect()
    with servers.scene("kombu"):
        closed = f"codeq://127.0.0.1:{servers.closed_port()}"
        with pytest.raises(OperationalError):
            Connection(closed, transport=TRANSPORT).ensure_connection(max_retries=0)
        with Connection(f"{closed};{url_of(server)}", transport=TRANSPORT).clone() as connection:
            assert connection.ensure_connection(max_retries=0).connected


def test_tokens(servers: Run, queue: str) -> None:
    common = {"subject": "shop", "raw": {"tenantId": "acme"}}
    rights = {"scopes": [f"codeq:{scope}" for scope in ("claim", "heartbeat", "abandon", "result")], "eventTypes": ["*"]}
    flags = []
    for role, more in (("producer", {}), ("worker", rights)):
        file = servers.file(f"celery-{role}.json", {"token": f"the-token-of-the-{role}", **common, **more})
        flags += [f"--auth-{role}-provider", "static", f"--auth-{role}-config-file", file]
    with servers.scene("tokens"):
        url = url_of(servers.own_server(*flags))
        with pytest.raises(Refused, match="option token"):
            Connection(url, transport=TRANSPORT, transport_options={"token": "wrong"}).connect()
        url = url.replace("//", "//:the-token-of-the-producer@")
        with Connection(url, transport=TRANSPORT) as connection:
            assert "the-token" not in connection.as_uri() + Celery(backend=f"{url};{url}", set_as_current=False).backend.as_uri()
            connection.SimpleQueue(queue).put(7)
            with pytest.raises(Refused, match="option worker_token"):
                connection.SimpleQueue(queue).get(timeout=LONGEST)
        with Connection(url, transport=TRANSPORT, transport_options={"worker_token": "the-token-of-the-worker"}) as connection:
            assert connection.SimpleQueue(queue).get(timeout=LONGEST).payload == 7


def test_states(celery: Any) -> None:
    result = celery.AsyncResult("x" * KEY_MAX + uuid4().hex)
    assert result.state == "PENDING"
    with pytest.raises(ResultTimeout):
        result.get(0.01)
    celery.backend.store_result(result.id, {"percent": 40}, "PROGRESS")
    assert (result.state, result.info) == ("PROGRESS", {"percent": 40})
    celery.backend.mark_as_done(result.id, 7)
    celery.backend.mark_as_failure(result.id, ValueError("too late"))
    assert result.get(LONGEST) == 7
    assert pickle.loads(pickle.dumps(celery.backend)).get_state(result.id) == "SUCCESS"
    result.forget()
    assert result.state == "PENDING"


def test_values_expire(app: Codeq, queue: str) -> None:
    entries = Entries(app, queue)
    entries.write("kept", b"\xff", None)
    entries.wait(entries.offer("brief", "1", 0.1), LONGEST)
    assert [entry.value for entry in entries.read(["kept", "brief"])] == [b"\xff", None]


def test_a_task_counts_once_in_each_round_of_its_chord(celery: Any, app: Codeq, queue: str) -> None:
    chord = Chord(Entries(app, queue), "chord", 600, celery.backend)

    def end(name: str) -> list[str] | None:
        chord.append(Part(name, "SUCCESS", "ab".index(name)))
        parts = chord.parts()
        return None if parts is None else [part.task_id for part in parts]

    for _ in range(2):
        chord.open(2)
        assert [end(name) for name in "bba"] == [None, None, ["a", "b"]]
        chord.close()
    assert [end(name) for name in "ab"] == [None, None]


def test_a_chord_outlasts_short_results(celery: Any, app: Codeq, queue: str) -> None:
    celery.conf.update(result_expires=60, result_backend_transport_options={"results_queue": queue})
    celery.backend.add_to_chord("chord", celery.AsyncResult("a"))
    [record] = [task for task in app.find(queue=queue) if app.get(task.id).payload["value"]]
    assert record.run_at == record.created_at + timedelta(seconds=CHORD_LIFETIME_MIN)


def test_a_chord_fails_once_when_its_header_is_too_slow(
    celery: Any, app: Codeq, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    chord = Chord(Entries(app, queue), "chord", 600, celery.backend)
    chord.open(3)
    monkeypatch.setattr("codeq.celery.chords.time", SimpleNamespace(time=lambda: time.time() + 601))
    chord.append(Part("a", "SUCCESS", 0))
    with pytest.raises(ChordError, match="result_chord_expires"):
        chord.parts()
    chord.close()
    chord.append(Part("b", "SUCCESS", 1))
    assert chord.parts() is None


def test_a_worker_stores_its_result_after_an_outage(servers: Run) -> None:
    with servers.scene("outage"):
        server = servers.own_server()
        celery = Celery(backend=url_of(server), set_as_current=False)
        celery.conf.broker_transport_options = {"retry_for": 0}
        server.kill()
        with ThreadPoolExecutor() as pool:
            stored = pool.submit(celery.backend.mark_as_done, "1", 7, Context(id="1"))
            with pytest.raises(Unavailable):
                celery.backend.get_state("1")
            assert not wait([stored], timeout=0.5).done
            server.start()
            stored.result()
        assert celery.AsyncResult("1").get(LONGEST) == 7

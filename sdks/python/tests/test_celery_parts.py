"""The transport and the result backend without a Celery worker."""

import json
import os
import pickle
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock
from uuid import uuid4

import pytest
from celery import Celery, chord, group
from celery.app.task import Context
from celery.app.trace import build_tracer
from celery.exceptions import ImproperlyConfigured, TaskRevokedError
from celery.exceptions import TimeoutError as ResultTimeout
from harness import LONGEST, PASS, Run, Server, expect_timely, problem, until
from kombu import Connection, Exchange, Queue
from kombu.exceptions import ChannelError, OperationalError

from codeq import Codeq, Refused, Unavailable
from codeq.attempts import CLAIM_MAX
from codeq.calls import Answer, Attempt, Missed
from codeq.celery import packing
from codeq.celery.backend import CALLBACK_PAUSE, CHORD_LIFETIME_MIN
from codeq.celery.lookup import body_of
from codeq.celery.messages import LABEL_MAX, label_of
from codeq.celery.order import STRATEGIES
from codeq.celery.repeats import ANSWER_MAX
from codeq.celery.revoking import LONG_AGO
from codeq.celery.settings import Settings, warn_of_no_effect
from codeq.celery.values import KEY_MAX, KEYS_MAX, Stored, Values
from codeq.http.client import Http
from codeq.worker.claims import QUEUES_MAX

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
    with pytest.raises(Refused, match="payload_too_large"):
        celery.send_task("mail", ["x" * (1 << 20)])


def test_each_queue_gets_a_broadcast_once(celery: Any, app: Codeq, queue: str, caplog: pytest.LogCaptureFixture) -> None:
    exchange, repeated = Exchange(queue, "fanout"), {"id": "1", "payload": {"body": "2"}}
    with celery.connection() as sender, celery.connection() as first, celery.connection() as second:
        sender.Producer(exchange=exchange).publish("before the binding")
        queues = [each.SimpleQueue(Queue(queue, exchange)) for each in (first, second)]
        sender.Producer(exchange=exchange).publish(b"\xff")
        for message in (repeated, 7, repeated):
            app.request("POST", "/v1/codeq/channels/publish", {"channel": queue, "message": message})
        sender.Producer(exchange=exchange).publish(3)
        assert [queues[0].get(timeout=LONGEST).payload for _ in range(3)] == [b"\xff", 2, 3]
        assert [queues[1].get_nowait().payload for _ in range(3)] == [b"\xff", 2, 3]
        assert "not from kombu" in caplog.text and "may be lost" not in caplog.text
        for _ in range(5):
            sender.Producer(exchange=exchange).publish("x" * 750_000)
        assert queues[1].get_nowait() and "may be lost" in caplog.text
    assert not list(app.find(queue=queue))


def test_revoked_tasks_end_without_a_worker(celery: Any, app: Codeq, queue: str) -> None:
    kept, single, *many = (celery.send_task("a", countdown=3600) for _ in range(7))
    stamped = celery.signature("a").stamp(order="7").delay()
    foreign = celery.AsyncResult(app.create(queue, {"task": "a"}).id)
    body = chord([celery.signature("a", compression="zlib")], celery.signature("body")).delay()
    celery.control.revoke(kept.id, destination=["one@worker"])
    celery.control.revoke([single.id, foreign.id, body.parent[0].id])
    celery.control.revoke([each.id for each in many])
    celery.control.revoke_by_stamped_headers({"order": ["7"]})
    assert {each.state for each in (single, foreign, stamped, *many)} == {"REVOKED"}
    assert body.state == "FAILURE"
    assert [task.labels["celery.id"] for task in app.find(queue=queue) if task.state != "CANCELLED"] == [kept.id]


def test_an_id_need_not_be_a_valid_label(celery: Any) -> None:
    revoked, kept = (celery.send_task("a", task_id=task_id) for task_id in ("line\n", "line\x85"))
    celery.control.revoke([revoked.id, ""])
    assert (revoked.state, kept.state) == ("REVOKED", "PENDING")


def test_a_program_that_takes_only_a_url(servers: Run, server: Server) -> None:
    script = servers.file("exporter.py", "import celery, sys; celery.Celery(broker=sys.argv[1]).control.ping(timeout=0.01)")
    subprocess.run([sys.executable, "-m", "codeq.celery", script, url_of(server)], check=True)


def test_the_program_celery_needs_only_a_url(server: Server, queue: str) -> None:
    subprocess.run([sys.executable, "-m", "celery", "-b", url_of(server), "call", "a", "--queue", queue], check=True)
    assert Codeq(server.url).queues.get(queue).ready == 1


def test_a_revocation_that_cannot_be_stored_is_left_to_a_worker(servers: Run, celery: Any, app: Codeq, queue: str) -> None:
    left = [problem(403, "missing_scope")]
    with servers.scene("revocation"):
        proxy = servers.proxy(servers.server, lambda _: left.pop() if left else PASS)
        with Celery(broker=celery.conf.broker_url, backend=proxy.url.replace("http", "codeq"), set_as_current=False) as tool:
            tool.control.revoke(celery.send_task("a").id)
    [copy] = app.find(queue=queue, state="READY", with_data=True)
    assert copy.payload["headers"]["expires"] == LONG_AGO


def test_an_unread_reply_expires(server: Server, app: Codeq, queue: str) -> None:
    with Celery(broker=url_of(server), backend="rpc://", set_as_current=False) as celery:
        celery.conf.update(broker_transport=TRANSPORT, result_expires=0.1)
        celery.backend.mark_as_done("1", 7, Context(id="1", reply_to=queue, correlation_id="1"))
    [reply] = app.find(queue=queue)
    assert app.wait(reply.id, LONGEST).error == "EXPIRED"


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


def test_the_options_of_redis_are_named_once(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    warn_of_no_effect.cache_clear()
    options = {"global_keyprefix": "shop:", "priority_steps": [0, 9], "max_retries": 1, "lease": 5}
    for _ in range(2):
        with Celery(broker=url_of(server), backend=url_of(server), set_as_current=False) as celery:
            celery.conf.update(broker_transport_options=options, redis_max_connections=3)
            celery.send_task("a").forget()
    assert sorted(message.split(" has no effect")[0] for message in caplog.messages) == [
        "the setting redis_max_connections",
        "the transport option global_keyprefix",
        "the transport option priority_steps",
    ]


def test_a_passive_declaration_finds_only_queues_that_exist(celery: Any, queue: str) -> None:
    with celery.connection() as connection:
        with pytest.raises(ChannelError, match="NOT_FOUND"):
            connection.default_channel.queue_declare(queue, passive=True)
        assert connection.SimpleQueue(f"{queue}.declared").qsize() == 0
        celery.send_task("a")
        assert connection.default_channel.queue_declare(queue, passive=True).message_count == 1


@pytest.mark.parametrize("task_id", ["short", 'a"b\\c', "ä" * 200])
def test_a_call_is_found_without_reading_the_backlog(celery: Any, app: Codeq, queue: str, task_id: str) -> None:
    app.create_many(queue, [{"task": "a"}] * 300, labels={"celery.id": "other"})
    result = celery.send_task("a", task_id=task_id)
    scanned: list[int] = []
    [task] = app.find(labels={"celery.id": label_of(task_id)}, on_progress=scanned.append)
    result.revoke()
    [ended] = app.find(labels={"celery.id": label_of(task_id)}, on_progress=scanned.append)
    assert (ended.id, ended.state, scanned) == (task.id, "CANCELLED", [1, 1])


def test_a_caller_sees_an_end_without_a_worker(celery: Any, app: Codeq, queue: str) -> None:
    waited, polled, again = (celery.send_task("a") for _ in range(3))
    for task in list(app.find(queue=queue)):
        app.cancel(task.id, "not needed")
    with pytest.raises(TaskRevokedError, match="not needed"):
        waited.get(LONGEST)
    assert (polled.state, celery.send_task("a", task_id=again.id).state) == ("REVOKED", "PENDING")


@pytest.mark.parametrize(("count", "kind"), [(3_000, "application/x-gzip"), (20_000, "application/x-bz2")])
def test_a_large_workflow_is_compressed(celery: Any, app: Codeq, queue: str, count: int, kind: str) -> None:
    parts = group([celery.signature("part", [number]) for number in range(count)], app=celery)
    (celery.signature("first") | parts | celery.signature("last")).delay()
    [task] = app.find(queue=queue, with_data=True)
    assert (task.payload["task"], task.payload["headers"]["compression"]) == ("first", kind)
    assert json.dumps(body_of(celery, task)).count('"part"') == count


def test_tokens(servers: Run, queue: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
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
        with Connection(url, transport=TRANSPORT, transport_options={"token": "the-token-of-the-worker"}) as connection:
            commands = Queue("commands", Exchange(queue + ".pidbox", "fanout"))
            with pytest.raises(Refused, match="option token"):
                connection.SimpleQueue(commands)
            monkeypatch.setattr("codeq.celery.identity._workers", {os.getpid(): ("w1", 1)})
            connection.SimpleQueue(commands).put("an event")
            assert caplog.text.count("is a producer's token") == 1
            with pytest.raises(Refused, match="option token"):
                connection.SimpleQueue(commands).put([], headers={"task": "a"})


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


@pytest.mark.parametrize(("duration", "expected"), [(0, [0, 1, 2, 3]), (2, [0, 2 + 2 * CALLBACK_PAUSE, 4 + 4 * CALLBACK_PAUSE])])
def test_on_interval_pauses_in_proportion_to_its_duration(
    celery: Any, duration: int, expected: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The clock advances only by a second for each wait, and by `duration` for each callback."""
    now, calls, task_id = 0, [], uuid4().hex

    def advance(seconds: int) -> None:
        nonlocal now
        now += seconds

    def read(
        values: Values, keys: list[str], wait: float, _: int, original: Callable[..., list[Stored]] = Values.read
    ) -> list[Stored]:
        advance(wait > 0)
        return original(values, keys)

    def on_interval() -> None:
        calls.append(now)
        advance(duration)
        if len(calls) == len(expected):
            celery.backend.mark_as_done(task_id, 7)

    monkeypatch.setattr("codeq.celery.backend.time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(Values, "read", read)
    assert [meta["result"] for _, meta in celery.backend.get_many([task_id], timeout=100, on_interval=on_interval)] == [7]
    assert calls == expected


def test_results_and_broadcasts_that_grow_beyond_the_limit(celery: Any, queue: str) -> None:
    quotes, exchange = '"' * 300_000, Exchange(queue, "fanout")
    with pytest.raises(Refused, match="payload_too_large"):
        celery.backend.set(queue.encode(), os.urandom(800_000))
    celery.backend.mark_as_done(queue, quotes)
    assert celery.AsyncResult(queue).get(LONGEST) == quotes
    with celery.connection() as connection:
        simple = connection.SimpleQueue(Queue(queue, exchange))
        simple.put([quotes])
        assert simple.get_nowait().payload == [quotes]


def test_then_calls_back_with_greenlets(celery: Any, queue: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.celery.backend.has_greenlets", lambda: True)
    celery.GroupResult("g", [celery.AsyncResult(queue)])
    assert "codeq-result" not in [thread.name for thread in threading.enumerate()]
    called: Future[Any] = Future()
    celery.AsyncResult(queue).then(called.set_result)
    celery.backend.mark_as_done(queue, 7)
    assert called.result(LONGEST).result == 7


def test_values_expire(app: Codeq, queue: str) -> None:
    values = Values(app, queue)
    values.put("kept", b"\xff", None)
    values.put("brief", "1", 0.1)
    until(lambda: not values.read(["brief"])[0].version, "the value expires")
    assert [each.value for each in values.read(["brief"] * KEYS_MAX + ["kept"])] == [None] * KEYS_MAX + [b"\xff"]


class Header:
    """Stands in for the client and the workers of a frozen chord, whose header has the tasks `a` and `b`."""

    def __init__(self, server: Server, queue: str, **settings: object) -> None:
        """The bodies are sent to `queue`."""
        celery = Celery(broker=url_of(server), backend=url_of(server), set_as_current=False)
        celery.conf.update(broker_transport=TRANSPORT, task_default_queue=queue, **settings)
        celery.conf.result_backend_transport_options = {"results_queue": f"{queue}.results"}
        self.backend, self._app, self._queue = celery.backend, Codeq(server.url), queue
        self._body = celery.signature("body")
        self.result = self._body.freeze()

    def apply(self) -> None:
        self.backend.set_chord_size("g", 2)

    def end(self, *results: str, state: str = "SUCCESS") -> None:
        """Ends a task for each result. The first letter of a result names its task."""
        for result in results:
            request = Context(id=result[0], group="g", group_index=ord(result[0]), chord=dict(self._body))
            self.backend.on_chord_part_return(request, state, result if state == "SUCCESS" else ValueError(result))

    def bodies(self) -> list[list[str]]:
        """Returns the argument of each body that has been started."""
        return [task.payload["args"][0] for task in self._app.find(queue=self._queue, with_data=True, order="created")]

    def members(self) -> list[str]:
        return list(Values(self._app, f"{self._queue}.results").members("chord-unlock-g"))

    def store_as_task(self, key: str, value: object) -> None:
        """Stores a value as version 0.4 does."""
        payload = {"key": key, "value": json.dumps(value)}
        self._app.create(f"{self._queue}.results", payload, key=key, key_mode="replace", delay=3600)


@pytest.fixture
def header(server: Server, queue: str) -> Header:
    header = Header(server, queue)
    header.apply()
    return header


def before(monkeypatch: pytest.MonkeyPatch, method: str, action: Callable[[], object]) -> None:
    """Runs `action` once, before the next call of a method of `Values`."""
    original = getattr(Values, method)

    def interrupted(*arguments: object) -> Any:
        monkeypatch.setattr(Values, method, original)
        action()
        return original(*arguments)

    monkeypatch.setattr(Values, method, interrupted)


def test_a_task_counts_once_and_an_ended_chord_keeps_nothing(header: Header) -> None:
    results = [chr(ord("a") + number) for number in range(KEYS_MAX + 1)]
    header.backend.set_chord_size("g", len(results))
    header.end("b", *reversed(results))
    assert (header.bodies(), header.members()) == ([results], [])


@pytest.mark.parametrize(("seconds", "bodies", "state"), [(-60, [["a1", "b1"]], "PENDING"), (60, [], "FAILURE")])
def test_a_chord_outlasts_short_results_and_fails_when_its_header_is_too_slow(
    servers: Run, queue: str, seconds: int, bodies: list[list[str]], state: str
) -> None:
    with servers.scene("slow"):
        server = servers.test_server()
        header = Header(server, queue, result_expires=60)
        header.apply()
        header.end("a1")
        server.advance(int(CHORD_LIFETIME_MIN + seconds) * 1000)
        header.end("b1")
        assert (header.bodies(), header.result.state, header.members()) == (bodies, state, [])
        assert bodies or "result_chord_expires" in str(header.result.result)


def test_an_ended_chord_ignores_repeated_tasks_and_can_be_applied_again(header: Header) -> None:
    header.end("a1", "b1")
    header.end("a2")  # Celery stores the size only before it sends the last task.
    header.apply()
    header.end("b2", "a2", "b2")
    assert header.bodies() == [["a1", "b1"], ["a2", "b2"]]


def test_a_chord_is_applied_again_before_it_is_closed(header: Header, monkeypatch: pytest.MonkeyPatch) -> None:
    before(monkeypatch, "remove", header.apply)
    header.end("a1", "b1", "a2", "b2")
    assert header.bodies() == [["a1", "b1"], ["a2", "b2"]]


@pytest.mark.parametrize("repeated", ["a1", "b1"])
def test_a_repeated_task_does_not_disturb_a_closing_chord(header: Header, repeated: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before(monkeypatch, "members", lambda: header.end(repeated))
    header.end("a1", "b1")
    assert (header.bodies(), header.result.state) == ([["a1", "b1"]], "PENDING")


def test_a_chord_ends_if_its_worker_dies_before_closing_it(header: Header, monkeypatch: pytest.MonkeyPatch) -> None:
    before(monkeypatch, "remove", sys.exit)
    with pytest.raises(SystemExit):
        header.end("a1", "b1")
    header.end("b2")
    assert (header.bodies(), header.members()) == ([["a1", "b1"]], [])


def test_a_failed_cleanup_fails_neither_the_task_nor_the_chord(
    header: Header, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(Values, "remove", Mock(side_effect=Unavailable("no answer")))
    header.end("a1", "b1", "a1")
    assert (header.bodies(), header.result.state) == ([["a1", "b1"]], "PENDING")
    assert "cannot delete the values of the ended chord g" in caplog.text


def test_a_failed_chord_waits_a_week_for_redrives(servers: Run, queue: str, caplog: pytest.LogCaptureFixture) -> None:
    with servers.scene("redrives"):
        server = servers.test_server()
        header = Header(server, queue)
        header.backend.set_chord_size("g", 3)
        header.end("b0", "c0", state="FAILURE")
        header.end("a1", "a1")
        server.advance(7 * 86_400_000)
        header.end("b1")
        header.end("c0", state="FAILURE")
        assert (header.bodies(), caplog.text.count("the chord g has failed")) == ([], 1)
        header.end("c1")
        assert (header.bodies(), header.members()) == ([["a1", "b1", "c1"]], [])


def test_a_redrive_ends_while_its_chord_fails(header: Header, monkeypatch: pytest.MonkeyPatch) -> None:
    header.end("a0", state="FAILURE")
    before(monkeypatch, "remove", lambda: header.end("a1"))
    header.end("b1")
    assert (header.bodies(), header.members()) == ([["a1", "b1"]], [])


def test_a_failed_chord_is_applied_again(header: Header) -> None:
    header.end("a0", state="FAILURE")
    header.end("b1")
    header.backend.apply_chord(("g", []), None)
    header.apply()
    header.end("a2", "b2")
    assert header.bodies() == [["a2", "b2"]]


@pytest.mark.parametrize("later", ["b", "bc"])
def test_results_and_chords_of_version_0_4(server: Server, queue: str, later: str) -> None:
    header = Header(server, queue)
    header.store_as_task("celery-task-meta-a", {"status": "SUCCESS", "result": 7, "task_id": "a"})
    header.store_as_task("chord-unlock-g.size", {"round": "r", "size": 1 + len(later), "opened": 0})
    header.store_as_task("chord-unlock-g.0", ["nonce", "a", "SUCCESS", ord("a"), "a"])
    header.end(*later)
    assert (header.bodies(), header.members()) == ([["a", *later]], [])
    result = header.backend.app.AsyncResult("a")
    assert (result.get(LONGEST), header.backend.get_state("a")) == (7, "SUCCESS")
    result.forget()
    assert result.state == "PENDING"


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


@pytest.mark.parametrize(
    ("step", "code", "state"),
    [
        ("chain", "no_leader", "SUCCESS"),
        ("chord", "no_leader", "SUCCESS"),
        ("retry", "no_leader", "RETRY"),
        ("call", "no_leader", "FAILURE"),
        ("call", "no_space", "FAILURE"),
    ],
)
@pytest.mark.filterwarnings("ignore:Exception raised outside body")
def test_a_workflow_outlasts_an_outage(celery: Any, monkeypatch: pytest.MonkeyPatch, *, step: str, code: str, state: str) -> None:
    """The refusals ask for a pause beyond `retry_for`, so each one ends a call."""
    refusal = Answer(503, json.dumps({"code": code, "definite": True, "retryAfterMs": 60_000}).encode())
    original, creations, task_id = Http.send, [], uuid4().hex

    def send(http: Http, attempt: Attempt) -> Answer | Missed:
        if attempt.request.path.startswith("/v1/codeq/tasks?") and attempt.request.body:
            creations.append(attempt.request.body)
            if len(creations) < 3:
                return refusal
        return original(http, attempt)

    def run(task: Any) -> None:
        if step == "retry":
            task.retry()
        elif step == "call":
            task.delay()

    monkeypatch.setattr(Http, "send", send)
    monkeypatch.setattr("codeq.calls.PAUSES", (0, 0))
    celery.conf.task_publish_retry_policy = {"max_retries": 1, "interval_start": 0, "interval_step": 0}
    celery.backend.set_chord_size(task_id, 1)
    task, following = celery.task(run, bind=True, shared=False), celery.signature("next")
    request = {"id": task_id, "group": task_id, step: [following] if step == "chain" else following}
    build_tracer(task.name, task, app=celery)(task_id, (), {}, request)
    assert celery.AsyncResult(task_id).state == state
    assert state == "FAILURE" or creations == [creations[0]] * 3


def test_a_hung_first_node_fails_no_call(server: Server, queue: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as hung:
        urls = f"codeq://127.0.0.1:{hung.getsockname()[1]};{url_of(server)}"
        with Celery(broker=urls, backend=urls, set_as_current=False) as celery:
            celery.conf.update(broker_transport=TRANSPORT, task_default_queue=queue)
            begun = time.monotonic()
            sent = celery.send_task("a", retry=False)
            with ThreadPoolExecutor() as pool:
                assert pool.submit(lambda: celery.AsyncResult(sent.id).state).result() == "PENDING"
            expect_timely(time.monotonic() - begun < 1, "the calls waited for the hung node")


def test_a_read_leaves_a_frozen_node_early_and_can_be_slow(celery: Any, queue: str, monkeypatch: pytest.MonkeyPatch) -> None:
    celery.backend.mark_as_done(queue, 7)
    original, is_short = Http.send, []

    def send(http: Http, attempt: Attempt) -> Answer | Missed:
        is_short.append(attempt.timeout <= ANSWER_MAX)
        return Missed("timed out", was_sent=True, is_timeout=True) if is_short[-1] else original(http, attempt)

    with celery.connection() as connection:
        channel = connection.channel()
        monkeypatch.setattr(Http, "send", send)
        assert celery.AsyncResult(queue).get(LONGEST) == 7
        assert channel.queue_declare(queue).message_count == 0
    assert is_short == [True, False] * 2


def test_retry_decides_whether_new_and_used_connections_repeat(servers: Run, queue: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.calls.PAUSES", (0.001, 0.001))
    outage = [problem(503, "overloaded")] * 20
    left = outage.copy()
    with servers.scene("retry"):
        proxy = servers.proxy(servers.server, lambda _: left.pop() if left else PASS)
        with Celery(broker=proxy.url.replace("http", "codeq"), set_as_current=False) as celery:
            celery.conf.update(broker_transport=TRANSPORT, task_default_queue=queue, broker_transport_options={"max_retries": 0})
            for _ in ("new", "used"):
                left[:] = outage
                with pytest.raises(OperationalError):
                    celery.send_task("a", retry=False)
                assert len(left) == len(outage) - 1
                celery.send_task("a")
            left[:] = outage
            # As for the next task of a chain, for which Celery has a loop of its own since 5.7.
            getattr(celery.amqp, "_retry_publish", lambda send, name: send(name))(celery.send_task, "a")
    assert Codeq(servers.server.url).queues.get(queue).ready == 3


def test_compressed_content_has_a_limit_for_its_sender_and_its_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    refusal = Refused(Mock(status=413))

    def send(content: Any) -> Any:
        if isinstance(content, str):
            raise refusal
        return content

    monkeypatch.setattr(packing, "UNPACKED_MAX", 100)
    packed = packing.send_packed(send, "x" * 98)
    assert packing.unpacked(packed) == "x" * 98
    monkeypatch.setattr(packing, "UNPACKED_MAX", 99)
    with pytest.raises(Refused):
        packing.send_packed(send, "x" * 98)
    with pytest.raises(ValueError, match="more than 99 bytes"):
        packing.unpacked(packed)

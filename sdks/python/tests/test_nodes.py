"""Silent nodes, addresses and connections. Where the order of attempts matters, there is no network."""

import math
import socket
import time

import pytest

from codeq import Codeq, OutcomeUnknown, Unavailable
from codeq.calls import Answer, Attempt, Missed, Request
from codeq.http import Http
from codeq.http.connection import Connection, Origin
from codeq.http.waiting import Ready
from codeq.transport import Transport


class Cluster(Transport):
    def __init__(self, **delays: float) -> None:
        """Each node answers the attempts that allow for its delay. The node `p` answers probes with 502."""
        self.delays = delays
        self.seen: list[str] = []

    def client(self) -> Codeq:
        app = Codeq(list(self.delays), retry_for=0)
        app._transport = self
        return app

    def call(self, app: Codeq) -> str:
        """Returns the nodes that a call asks; `?` marks a probe."""
        self.seen.clear()
        app.request("GET", "/")
        return " ".join(self.seen)

    def send(self, attempt: Attempt) -> Answer | Missed:
        node = attempt.url[-1]
        assert attempt.request.has_token == (attempt.request.path != "/healthz")
        self.seen.append(node if attempt.request.has_token else f"{node}?")
        status = 502 if self.seen[-1] == "p?" else 200
        return Answer(status, b"") if self.delays[node] <= attempt.timeout else Missed("timed out", True, is_timeout=True)

    async def asend(self, attempt: Attempt) -> Answer | Missed:
        return self.send(attempt)


def test_clients_probe_and_share_the_preferred_node(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0
    monkeypatch.setattr("codeq.calls.time.monotonic", lambda: now)
    cluster = Cluster(a=math.inf, b=0, c=0)
    app = cluster.client()
    assert [cluster.call(each) for each in (app, app, cluster.client())] == ["a? b? b", "b", "b? b"]
    now = 5
    assert cluster.call(app) == "b? b"
    cluster.delays["b"] = math.inf
    assert cluster.call(app) == "b c? c"


def test_an_interrupted_call_ends_the_trust_in_its_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.calls.time.monotonic", lambda: 0)
    cluster = Cluster(a=0, b=0)
    app = cluster.client()
    assert cluster.call(app) == "a? a"
    cluster.delays["a"] = math.inf
    interrupted = app._calls.call(Request("GET", "/"))
    next(interrupted)
    interrupted.close()
    assert cluster.call(app) == "a? b? b"


def test_a_slow_node_keeps_its_chance_and_a_silent_cluster_gets_no_request() -> None:
    cluster = Cluster(a=math.inf, b=0.4)
    assert cluster.call(cluster.client()) == "a? b? a? b? b"
    with pytest.raises(Unavailable):
        Cluster(a=math.inf, b=math.inf).client().create("a", {})


@pytest.mark.parametrize(("delay", "asked"), [(0, "p? b? b"), (math.inf, "p? b? p")])
def test_a_failing_proxy_is_the_last_choice(delay: float, asked: str) -> None:
    cluster = Cluster(p=0, b=delay)
    assert cluster.call(cluster.client()) == asked


def test_a_silent_address_delays_the_next_one_briefly() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        steps = Connection.open(Origin.of("http://localhost"), None, None, math.inf)
        next(steps)
        step = steps.send([(socket.AF_INET, socket.SOCK_STREAM, 0, "", listener.getsockname())] * 2)
        for _ in range(4):
            assert isinstance(step, Ready)
            assert step.until - time.monotonic() < 1
            step = steps.throw(TimeoutError())
        steps.close()


def test_a_timeout_closes_the_idle_connections() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        app = Codeq(url, timeout=0.01, retry_for=0)
        assert isinstance(app._transport, Http)
        sockets = [socket.create_connection(silent.getsockname()) for _ in range(3)]
        for each in sockets:
            app._transport._keep_idle(url, Connection(each))
        with pytest.raises(OutcomeUnknown):
            app.create("a", {})
    assert [each.fileno() for each in sockets] == [-1] * 3

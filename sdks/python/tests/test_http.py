"""Connections, time limits, tokens, TLS and proxies, against servers on the loopback address."""

import asyncio
import json
import multiprocessing
import os
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trustme
from harness import LONGEST, Run, Server, expect_timely, free_ports, until

from codeq import Codeq, Error, OutcomeUnknown, Refused, Unavailable
from codeq.calls import LONG_POLLS_MAX
from codeq.http.client import ACTIVE_MAX
from codeq.version import VERSION

Respond = Callable[[BaseHTTPRequestHandler], bytes]


@contextmanager
def mock(respond: Respond, context: ssl.SSLContext | None = None) -> Iterator[str]:
    """Starts a server that writes the bytes of `respond` and closes the connection. Yields its host and port."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.wfile.write(respond(self))

        do_GET = do_POST = do_CONNECT = answer

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if context:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def response(status: int, body: object) -> bytes:
    text = json.dumps(body).encode()
    return b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (status, len(text), text)


def descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


@pytest.mark.parametrize(
    "text",
    [
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n[1\r\n1\r\n]\r\n0\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\n[1]",
        b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[1]",
    ],
)
def test_the_forms_of_a_response(text: bytes) -> None:
    with mock(lambda _: text) as url:
        app = Codeq(url)
        assert app.request("GET", "/") == asyncio.run(app.arequest("GET", "/")) == [1]


@pytest.mark.parametrize("text", [b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[1]", b"SSH-2.0\r\n", b""])
def test_a_broken_response_is_an_unknown_outcome(text: bytes) -> None:
    with mock(lambda _: text) as url, pytest.raises(OutcomeUnknown):
        Codeq(url).request("POST", "/")


@pytest.mark.parametrize("status", [308, 401, 413])
def test_the_refusal_of_a_proxy_is_final(status: int) -> None:
    seen: list[str] = []

    def respond(request: BaseHTTPRequestHandler) -> bytes:
        seen.append(request.headers["User-Agent"])
        return response(status, "no")

    with mock(respond) as url, pytest.raises(Refused, match=f"status {status}.*unexpected_response"):
        Codeq(url).create("a", {})
    assert [agent.split()[0] for agent in seen] == [f"codeq-python/{VERSION}"]


def test_a_body_that_the_server_does_not_read_is_refused(server: Server) -> None:
    with pytest.raises(Refused, match="body_too_large"):
        Codeq(server.url).create("python.huge", "x" * (30 << 20))


def test_time_limits_hold_for_a_server_that_does_not_answer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"127.0.0.1:{silent.getsockname()[1]}"
        begun = time.monotonic()
        with pytest.raises(OutcomeUnknown):
            Codeq(url, retry_for=0.3).create("a", {})
        with pytest.raises(OutcomeUnknown):
            asyncio.run(Codeq(url, retry_for=0.3).acreate_many("a", [1, 2]))
        with pytest.raises(TimeoutError):
            Codeq(url).wait("task", 0.2)
        expect_timely(time.monotonic() - begun < 10, "the calls ended late")


def test_create_many_raises_without_a_server() -> None:
    with pytest.raises(Unavailable):
        Codeq(f"127.0.0.1:{free_ports(1)[0]}", retry_for=0).create_many("a", range(300))


def test_ended_event_loops_leave_no_socket(app: Codeq) -> None:
    asyncio.run(app.acreate("python.loops", {}))
    before = descriptors()
    for _ in range(30):
        asyncio.run(app.acreate("python.loops", {}))
    assert descriptors() <= before


def test_a_forked_process_opens_its_own_connection(app: Codeq) -> None:
    def create() -> None:
        for _ in range(20):
            assert app.create("python.fork", os.getpid()).task.payload == os.getpid()

    create()
    process = multiprocessing.get_context("fork").Process(target=create)
    process.start()
    create()
    process.join()
    assert process.exitcode == 0


def test_any_number_of_waits_works_with_a_bounded_number_of_sockets(app: Codeq) -> None:
    before, most = descriptors(), 0

    @app.task("python.waits")
    async def same(number: int) -> int:
        nonlocal most
        most = max(most, descriptors())
        return number

    async def play() -> list[int]:
        handles = await asyncio.gather(*(same.acreate(number) for number in range(400)))
        results = asyncio.gather(*(handle.aresult(LONGEST) for handle in handles))
        with app.worker():
            return await results

    assert asyncio.run(play()) == list(range(400))
    assert most - before < LONG_POLLS_MAX + ACTIVE_MAX + 30


def test_a_token_is_renewed_when_the_server_refuses_it(tmp_path: Path) -> None:
    valid, calls = "one", 0

    def respond(request: BaseHTTPRequestHandler) -> bytes:
        is_valid = request.headers["Authorization"] == f"Bearer {valid}"
        return response(200, valid) if is_valid else response(401, {"code": "token_expired", "definite": True})

    def source() -> str:
        nonlocal calls
        calls += 1
        return valid

    file = tmp_path / "token"
    file.write_text("one\n")
    with mock(respond) as url:
        from_function, from_file = Codeq(url, source), Codeq(url, token_file=file, retry_for=0)
        assert [app.request("POST", "/") for app in (from_function, from_function, from_file)] == ["one"] * 3
        valid = "two"
        assert (asyncio.run(from_function.arequest("POST", "/")), calls) == ("two", 3)
        with pytest.raises(Unavailable, match="has no new one yet"):
            from_file.request("POST", "/")
        file.write_text("two")
        assert from_file.request("POST", "/") == "two"
        with pytest.raises(Unavailable, match="cannot get the token: FileNotFoundError"):
            Codeq(url, token_file=tmp_path / "none", retry_for=0).request("POST", "/")
        with pytest.raises(Refused, match="token_expired"):
            Codeq(url, "one").request("POST", "/")


def test_a_changed_token_file_is_read_without_a_refusal(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text("one")
    with mock(lambda request: response(200, request.headers["Authorization"])) as url:
        app = Codeq(url, token_file=file)
        assert app.request("POST", "/") == "Bearer one"
        file.write_text("two")
        until(lambda: app.request("POST", "/") == "Bearer two", "the new token is sent")


def test_a_wrong_token_of_a_function_is_refused(servers: Run) -> None:
    with servers.scene("token"):
        file = servers.file("token.json", {"token": "secret", "subject": "test", "raw": {"tenantId": "test"}})
        url = servers.own_server("--auth-producer-provider", "static", "--auth-producer-config-file", file).url
        assert Codeq(url, lambda: "secret").create("a", {}).id
        with pytest.raises(Refused, match="invalid_credentials"):
            Codeq(url, lambda: "wrong").create("a", {})


def tunnel(request: BaseHTTPRequestHandler) -> bytes:
    """Acts as a proxy for `CONNECT`."""
    assert request.headers["Proxy-Authorization"] == "Basic bWU6c2VjcmV0"
    with socket.create_connection(("127.0.0.1", int(request.path.rpartition(":")[2]))) as target:
        request.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        other: dict[Any, Any] = {target: request.connection, request.connection: target}
        while data := (source := select.select(list(other), [], [])[0][0]).recv(1 << 16):
            other[source].sendall(data)
    return b""


def test_tls_directly_and_through_a_proxy() -> None:
    authority = trustme.CA()
    serving, trusting = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(serving)
    authority.configure_trust(trusting)
    large = "x" * (1 << 20)
    with mock(lambda _: response(200, large), serving) as address, mock(tunnel) as proxy:
        for through in (None, f"http://me:secret@{proxy}"):
            app = Codeq(f"https://{address}", ssl_context=trusting, proxy=through)
            assert app.request("POST", "/", large * 8) == asyncio.run(app.arequest("POST", "/", large * 8)) == large
        with pytest.raises(Error, match="CERTIFICATE_VERIFY_FAILED") as failure:
            Codeq(f"https://{address}", retry_for=3600).create("a", {})
        assert failure.value.definite


def test_a_plain_request_names_its_server_to_the_proxy() -> None:
    with mock(lambda request: response(200, request.path)) as proxy:
        app = Codeq("http://127.0.0.1:1/queue", proxy=f"http://{proxy}")
        assert app.request("GET", "/a b") == "http://127.0.0.1:1/queue/a%20b"


def test_the_version_is_that_of_the_distribution() -> None:
    assert f'\nversion = "{VERSION}"\n' in (Path(__file__).parents[1] / "pyproject.toml").read_text()

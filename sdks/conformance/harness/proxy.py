"""A proxy that records requests, and delays, loses and replaces answers."""

import http.client
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from .expectations import LONGEST
from .servers import LOOPBACK


@dataclass
class Call:
    """A request that the proxy received."""

    method: str
    path: str
    body: bytes
    authorization: str = ""
    connection: object = None
    """Equal for the requests of one connection."""
    headers: dict[str, str] = field(default_factory=dict)
    at: float = field(default_factory=time.monotonic)

    def is_create(self) -> bool:
        """Whether the request creates tasks."""
        return self.method == "POST" and self.path.partition("?")[0] in ("/v1/codeq/tasks", "/v1/codeq/tasks/batch")

    def is_log(self) -> bool:
        """Whether the request sends log lines of a handler."""
        return self.method == "POST" and self.path.partition("?")[0].endswith("/logs")

    def is_report(self) -> bool:
        """Whether the request reports the outcome of an attempt."""
        path = self.path.partition("?")[0]
        return self.method == "POST" and path.endswith(("/result", "/results", "/nack"))


@dataclass(frozen=True)
class Answer:
    """An answer that the proxy makes up."""

    status: int
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True)
class Treatment:
    """What the proxy does with a request: waits, forwards it, and returns the answer. A loss closes the connection.

    With `answer`, the proxy does not forward the request. `before_answer` gets the body of the server's answer, and can delay it.
    """

    delay: float = 0
    is_request_lost: bool = False
    is_answer_lost: bool = False
    answer: Answer | None = None
    before_answer: Callable[[bytes], None] | None = None


PASS = Treatment()


def problem(status: int, code: str, retry_after: int = 0) -> Treatment:
    """Answers with an error of the server that has had no effect. `retry_after` is in seconds."""
    text = {"code": code, "status": status, "error": code, "detail": f"{code} (from the proxy)", "definite": True}
    headers = {"Content-Type": "application/problem+json"}
    if retry_after:
        text |= {"retryAfterMs": retry_after * 1000, "retryAfterSeconds": retry_after}
        headers["Retry-After"] = str(retry_after)
    return Treatment(answer=Answer(status, headers, json.dumps(text).encode()))


class Proxy(ThreadingHTTPServer):
    """Stands between subject and server, and treats each request as `treat` says."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, target: str, treat: Callable[[Call], Treatment]) -> None:
        """Listens on a free port, in front of the URL `target`."""
        super().__init__((LOOPBACK, 0), ProxyHandler)
        self.url = f"http://{LOOPBACK}:{self.server_address[1]}"
        self.target = target.removeprefix("http://")
        self.calls: list[Call] = []
        self._treat = treat
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def treatment(self, call: Call) -> Treatment:
        """Records a request and decides what happens to it. Requests are decided one after the other."""
        with self._lock:
            self.calls.append(call)
            return self._treat(call)

    def end(self) -> None:
        """Stops listening."""
        self.shutdown()
        self.server_close()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores connections that the subject closed."""


class ProxyHandler(BaseHTTPRequestHandler):
    """Forwards the requests of one connection."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def log_message(self, format: str, *args: object) -> None:
        """Writes no log."""

    def _forward(self) -> None:
        body = self._body()
        call = Call(self.command, self.path, body, self.headers.get("Authorization", ""), self.connection, dict(self.headers))
        treatment = self.server.treatment(call)
        time.sleep(treatment.delay)
        if treatment.is_request_lost:
            self.close_connection = True
            return None
        if treatment.answer:
            return self._answer(treatment.answer.status, treatment.answer.headers, treatment.answer.body)
        connection = http.client.HTTPConnection(self.server.target, timeout=LONGEST)
        try:
            skipped = {"host", "transfer-encoding", "content-length", "connection"}
            headers = {name: value for name, value in self.headers.items() if name.lower() not in skipped}
            connection.request(self.command, self.path, body or None, headers)
            response = connection.getresponse()
            text = response.read()
        except OSError, http.client.HTTPException:
            self.close_connection = True
            return None
        finally:
            connection.close()
        if treatment.before_answer:
            treatment.before_answer(text)
        if treatment.is_answer_lost:
            self.close_connection = True
            return None
        kept = {name: value for name, value in response.getheaders() if name.lower() not in skipped}
        return self._answer(response.status, kept, text)

    do_GET = do_POST = do_PATCH = do_PUT = do_DELETE = do_HEAD = _forward

    def _body(self) -> bytes:
        if "chunked" not in self.headers.get("Transfer-Encoding", "").lower():
            return self.rfile.read(int(self.headers.get("Content-Length") or 0))
        pieces = []
        while length := int(self.rfile.readline().partition(b";")[0], 16):
            pieces.append(self.rfile.read(length))
            self.rfile.readline()
        while self.rfile.readline().strip():
            pass
        return b"".join(pieces)

    def _answer(self, status: int, headers: dict[str, str], text: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        if status != 204:
            self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

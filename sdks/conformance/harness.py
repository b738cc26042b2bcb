"""Servers, subjects and a proxy for the conformance scenarios.

`Run` owns every process and folder. What a scenario starts ends with the scenario; the shared server ends with the run.
"""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

LOOPBACK = "127.0.0.1"
IS_TIMED = bool(os.environ.get("CODEQ_TEST_TIMED"))
"""Whether this is a timed run: one on an idle machine. Only such a run may fail because something was slow."""
LONGEST = 180.0
"""Time limit in seconds for something that must happen. It is long because the machine may be busy."""
STOPS = 200 if IS_TIMED else 20
"""Default number of times that a test stops a busy worker."""

Json = dict[str, Any]


class Failure(Exception):
    """A scenario did not have the expected outcome."""


def expect(condition: object, message: str) -> None:
    """Fails the scenario with `message` unless `condition` is true."""
    if not condition:
        raise Failure(message)


def expect_equal(found: object, expected: object, what: str) -> None:
    """Fails the scenario unless `found` equals `expected`."""
    expect(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def expect_timely(condition: object, message: str) -> None:
    """Like `expect`, for a condition that holds only on a fast machine. It fails only a timed run."""
    expect(condition or not IS_TIMED, message)


def until(condition: Callable[[], Any], what: str, longest: float = LONGEST) -> Any:
    """Waits until `condition` returns a true value, and returns it."""
    end, pause = time.monotonic() + longest, 0.01
    while True:
        found = condition()
        if found:
            return found
        expect(time.monotonic() < end, f"timed out after {longest:g} s: {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.2)


def free_ports(count: int) -> list[int]:
    """Returns ports of the loopback address that no process uses, and that the system does not assign for a while."""
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        for listener in listeners:
            # A closed connection keeps the port in the state TIME_WAIT, in which a server can still ask for it.
            with socket.create_connection(listener.getsockname()):
                listener.accept()[0].close()
        return [listener.getsockname()[1] for listener in listeners]


class Server:
    """One `codeq serve` process."""

    def __init__(self, program: str, folder: Path, port: int, settings: list[str]) -> None:
        """Prepares a server; `start` starts it."""
        self.url = f"http://{LOOPBACK}:{port}"
        self.log = folder / f"server-{port}.log"
        self.token = ""
        """The token of the runner's own requests, if the server requires one."""
        self._arguments = [program, "serve", "--http-addr", f"{LOOPBACK}:{port}", "--data-dir", str(folder / f"data-{port}")]
        self._arguments += ["--log-level", "warn", "--drain-delay", "0s", "--disk-low", "0", "--disk-critical", "0"]
        self._arguments += ["--queue-backoff-base", "100ms", "--queue-backoff-max", "5s", "--queue-lease-min", "500ms", *settings]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the process."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CODEQ_")}
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(self._arguments, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environment)

    def wait_ready(self) -> None:
        """Waits until the server accepts requests."""
        until(self._is_ready, f"{self.url} is ready")

    def _is_ready(self) -> bool:
        expect(self._process and self._process.poll() is None, f"the server ended: {tail(self.log)}")
        try:
            return request(self.url, "GET", "/readyz")[0] == 200
        except OSError:
            return False

    def signal(self, number: int) -> None:
        """Sends a signal to the process."""
        if self._process:
            self._process.send_signal(number)

    def kill(self) -> None:
        """Ends the process with SIGKILL."""
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stops the process with SIGSTOP for the duration of the block."""
        self.signal(signal.SIGSTOP)
        try:
            # The threads of the process run on until each has received the signal.
            if self._process:
                os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self.signal(signal.SIGCONT)

    def get(self, path: str) -> Json:
        """Sends a GET request and returns the JSON answer. It waits while the server has no leader or is behind."""

        def look() -> tuple[int, Json] | None:
            found = request(self.url, "GET", path, token=self.token)
            return None if found[0] in (503, 504) else found

        status, answer = until(look, f"{self.url} answers GET {path}")
        expect(status == 200, f"GET {path}: status {status}, {answer}")
        return dict(answer)

    def post(self, path: str, body: Json) -> Json:
        """Sends a POST request and returns the JSON answer."""
        status, answer = request(self.url, "POST", path, body, token=self.token)
        expect(status < 300, f"POST {path}: status {status}, {answer}")
        return answer

    def patch(self, path: str, body: Json) -> None:
        """Sends a PATCH request."""
        status, answer = request(self.url, "PATCH", path, body, token=self.token)
        expect(status < 300, f"PATCH {path}: status {status}, {answer}")

    def task(self, task: str) -> Json:
        """Returns a task."""
        return self.get(f"/v1/codeq/tasks/{task}")

    def result(self, task: str) -> Json:
        """Returns the stored outcome of a task that has ended."""
        return dict(self.get(f"/v1/codeq/tasks/{task}/result")["result"])

    def history(self, task: str) -> list[Json]:
        """Returns the changes of a task."""
        return list(self.get(f"/v1/codeq/tasks/{task}/history")["entries"])

    def wait_state(self, task: str, state: str) -> Json:
        """Waits until a task has `state`, and returns the task."""

        def look() -> Json | None:
            found = self.task(task)
            return found if found["state"] == state else None

        found: Json = until(look, f"task {task} is {state}; it is {self.task(task)['state']}")
        return found

    def tasks(self, queue: str) -> list[Json]:
        """Returns all tasks of a queue. On a busy machine, the server would otherwise return an older list."""
        tasks: list[Json] = []
        cursor = ""
        while True:
            page = self.get(f"/v1/codeq/tasks?command={queue}&limit=200&consistency=linearizable&wait=10s{cursor}")
            tasks += page["tasks"]
            if not page.get("nextCursor"):
                return tasks
            cursor = "&cursor=" + urllib.parse.quote(page["nextCursor"], safe="")


def request(url: str, method: str, path: str, body: Json | None = None, *, token: str = "") -> tuple[int, Json]:
    """Sends one request and returns the status and the JSON answer."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=LONGEST)
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read()
    except http.client.HTTPException as error:
        raise ConnectionError(str(error)) from error
    finally:
        connection.close()
    return response.status, json.loads(text) if text[:1] == b"{" else {}


@dataclass
class Event:
    """An event of the subject. `at` is the time of its arrival in seconds."""

    name: str
    task: str
    members: Json
    at: float = field(default_factory=time.monotonic)


class Subject:
    """A running subject: sends commands, and collects replies and events."""

    def __init__(self, command: list[str], log: Path, environment: dict[str, str]) -> None:
        """Starts the process."""
        self.log = log
        self._changed = threading.Condition()
        self._replies: dict[int, Json] = {}
        self._events: list[Event] = []
        self._sent: list[str] = []
        self._is_open = True
        with log.open("wb") as errors:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, env=environment, start_new_session=True
            )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            try:
                message = json.loads(line)
            except ValueError:
                message = {"event": "invalid", "task": "", "line": line.decode(errors="replace")}
            with self._changed:
                if "id" in message:
                    self._replies[message["id"]] = message
                else:
                    self._events.append(Event(message.get("event", ""), message.get("task", ""), message))
                self._changed.notify_all()
        with self._changed:
            self._is_open = False
            self._changed.notify_all()

    @property
    def is_open(self) -> bool:
        """Whether the process still has its standard output, which closes when it ends."""
        return self._is_open

    def send(self, command: str, **members: object) -> int:
        """Sends a command and returns its number for `reply`."""
        with self._changed:
            self._sent.append(f"{command} {members.get('task', '')}".strip())
            number = len(self._sent)
        line = json.dumps({"id": number, "command": command, **members}, ensure_ascii=False) + "\n"
        assert self._process.stdin
        try:
            self._process.stdin.write(line.encode())
            self._process.stdin.flush()
        except OSError as error:
            raise Failure(f"the subject does not read commands: {error}") from error
        return number

    def reply(self, number: int) -> Json:
        """Waits for the reply to a command."""
        with self._changed:
            self._changed.wait_for(lambda: number in self._replies or not self._is_open, LONGEST)
            expect(number in self._replies or self._is_open, "the subject has ended")
            expect(number in self._replies, f"no reply to {self._sent[number - 1]} within {LONGEST:.0f} s")
            return self._replies[number]

    def ask(self, command: str, **members: object) -> Json:
        """Sends a command and returns its reply. Fails the scenario if the command failed."""
        reply = self.reply(self.send(command, **members))
        expect("code" not in reply, f"{command} failed: {reply}")
        return reply

    def create(self, queue: str, payload: object, **members: object) -> str:
        """Creates a task and returns its id."""
        task = self.ask("create", queue=queue, payload=payload, **members).get("task")
        expect(isinstance(task, str) and task, f"create replied without a task id: {task!r}")
        return str(task)

    def wait(self, task: str) -> int:
        """Begins to wait for the end of a task, and returns the number for `reply`."""
        return self.send("await", task=task, timeoutMs=3_600_000)

    def result(self, task: str) -> Json:
        """Waits for the end of a task."""
        reply = self.reply(self.wait(task))
        expect("code" not in reply, f"await failed: {reply}")
        return reply

    def events(self, name: str = "", task: str = "") -> list[Event]:
        """Returns the events so far, filtered by name and task."""
        with self._changed:
            return [each for each in self._events if name in ("", each.name) and task in ("", each.task)]

    def event(self, name: str, task: str, count: int = 1) -> Event:
        """Waits for an event, or for its repetition number `count`, and returns it."""
        until(lambda: len(self.events(name, task)) >= count, f"{count} × event {name} of task {task}")
        return self.events(name, task)[count - 1]

    def kill(self) -> None:
        """Ends the process group of the subject with SIGKILL. The subject may have started a process of its own."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def end(self) -> None:
        """Closes the standard input and expects the subject to end."""
        assert self._process.stdin
        try:
            self._process.stdin.close()
            self._process.wait(10)
        except (OSError, subprocess.TimeoutExpired):
            pass
        self.kill()


@dataclass
class Call:
    """A request that the proxy received."""

    method: str
    path: str
    body: bytes
    authorization: str = ""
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
    """What the proxy does with a request: waits, forwards it, and returns the answer unless it is lost.

    With `answer`, the proxy does not forward the request. `before_answer` gets the body of the server's answer, and can delay it.
    """

    delay: float = 0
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

    def __init__(self, server: Server, treat: Callable[[Call], Treatment]) -> None:
        """Listens on a free port."""
        super().__init__((LOOPBACK, 0), ProxyHandler)
        self.url = f"http://{LOOPBACK}:{self.server_address[1]}"
        self.target = server.url.removeprefix("http://")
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
    server: Proxy

    def log_message(self, format: str, *args: object) -> None:
        """Writes no log."""

    def _forward(self) -> None:
        body = self._body()
        call = Call(self.command, self.path, body, self.headers.get("Authorization", ""))
        treatment = self.server.treatment(call)
        time.sleep(treatment.delay)
        if treatment.answer:
            return self._answer(treatment.answer.status, treatment.answer.headers, treatment.answer.body)
        connection = http.client.HTTPConnection(self.server.target, timeout=LONGEST)
        try:
            skipped = {"host", "transfer-encoding", "content-length", "connection"}
            headers = {name: value for name, value in self.headers.items() if name.lower() not in skipped}
            connection.request(self.command, self.path, body or None, headers)
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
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


class Cluster:
    """Three servers that form a cluster."""

    def __init__(self, nodes: list[Server]) -> None:
        """Starts the nodes and waits until they have a leader."""
        self.nodes = nodes
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_ready()

    @property
    def urls(self) -> str:
        """The endpoints, separated by commas."""
        return ",".join(node.url for node in self.nodes)

    def leader(self) -> Server:
        """Returns the node that leads the cluster."""

        def look() -> Server | None:
            for node in self.nodes:
                try:
                    if request(node.url, "GET", "/cluster/leader-check")[0] == 200:
                        return node
                except OSError:
                    pass
            return None

        leader: Server = until(look, "the cluster has a leader")
        return leader


class Run:
    """All processes and folders of a run."""

    def __init__(self, program: str, subject: list[str], stops: int = STOPS) -> None:
        """`program` is the path of the `codeq` binary, `subject` the command that starts the subject."""
        self.stops = stops
        self._program = program
        self._subject = subject
        self._stack = ExitStack()
        self._scene = ExitStack()
        self._shared: Server | None = None
        self._logs: list[Path] = []
        self._name = ""
        self._count = 0
        self._folder = Path(tempfile.mkdtemp(prefix="codeq-conformance-"))
        self._stack.callback(shutil.rmtree, self._folder, ignore_errors=True)

    def __enter__(self) -> Run:
        """Returns itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Ends all processes and deletes the folders."""
        self._scene.close()
        self._stack.close()

    @contextmanager
    def scene(self, name: str) -> Iterator[None]:
        """Ends what a scenario started when the block ends."""
        self._name = name
        self._logs = []
        with ExitStack() as self._scene:
            yield

    @property
    def queue(self) -> str:
        """A queue that only this scenario uses."""
        return f"conformance.{self._name}"

    @property
    def server(self) -> Server:
        """The server that scenarios share if they do not disturb it."""
        if self._shared is None:
            self._shared = self._new_server(self._stack)
        return self._shared

    def own_server(self, *settings: str) -> Server:
        """Starts a server for this scenario alone, with further flags of `codeq serve`."""
        server = self._new_server(self._scene, *settings)
        self._logs.append(server.log)
        return server

    def _new_server(self, stack: ExitStack, *settings: str) -> Server:
        server = Server(self._program, self._folder, free_ports(1)[0], ["--raft=false", *settings])
        stack.callback(server.kill)
        server.start()
        server.wait_ready()
        return server

    def file(self, name: str, content: Json | str) -> str:
        """Writes a file with a JSON object or a text, and returns its path."""
        path = self._folder / name
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return str(path)

    def closed_port(self) -> int:
        """Returns a port that refuses connections. No other process can take it until the scenario ends."""
        held = self._scene.enter_context(socket.socket())
        held.bind((LOOPBACK, 0))
        return int(held.getsockname()[1])

    def cluster(self) -> Cluster:
        """Starts a cluster of three nodes for this scenario alone."""
        ports = free_ports(6)
        members = ",".join(f"node-{number}={LOOPBACK}:{ports[number + 2]}" for number in (1, 2, 3))
        nodes = []
        for number in (1, 2, 3):
            settings = ["--node-id", f"node-{number}", "--initial-cluster", members]
            nodes.append(Server(self._program, self._folder, ports[number - 1], settings))
            self._scene.callback(nodes[-1].kill)
            self._logs.append(nodes[-1].log)
        return Cluster(nodes)

    def proxy(self, server: Server, treat: Callable[[Call], Treatment]) -> Proxy:
        """Starts a proxy in front of `server`."""
        proxy = Proxy(server, treat)
        self._scene.callback(proxy.end)
        return proxy

    def subject(self, endpoints: str = "", token: str = "", token_file: str = "") -> Subject:
        """Starts a subject for these endpoints; without any, for the shared server."""
        self._count += 1
        log = self._folder / f"subject-{self._count}.log"
        self._logs.append(log)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CODEQ_")}
        environment["CODEQ_ENDPOINTS"] = endpoints or self.server.url
        if token:
            environment["CODEQ_TOKEN"] = token
        if token_file:
            environment["CODEQ_TOKEN_FILE"] = token_file
        subject = Subject(self._subject, log, environment)
        self._scene.callback(subject.end)
        return subject

    def diagnostics(self) -> str:
        """Returns the last lines that the processes of the scenario wrote, for the report of a failure."""
        texts = [(log.name, tail(log)) for log in self._logs if log.exists()]
        return "".join(f"\n--- {name}\n{text}" for name, text in texts if text)


def tail(log: Path) -> str:
    """Returns the beginnings of the last 20 lines of a file."""
    return "\n".join(line[:500] for line in log.read_text(errors="replace").splitlines()[-20:])

"""Servers and clusters, and the requests that the runner sends to them."""

import http.client
import json
import os
import select
import signal
import socket
import subprocess
import tempfile
import urllib.parse
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .expectations import LONGEST, Json, expect, expect_equal, until

LOOPBACK = "127.0.0.1"


class Server:
    """One `codeq serve` process."""

    def __init__(self, program: str, folder: Path, port: int, settings: list[str]) -> None:
        """Prepares a server; `start` starts it."""
        self.url = f"http://{LOOPBACK}:{port}"
        # An earlier server can have had the same port.
        folder = Path(tempfile.mkdtemp(dir=folder))
        self.log = folder / f"server-{port}.log"
        self.token = ""
        """The token of the runner's own requests, if the server requires one."""
        self._arguments = [program, "serve", "--http-addr", f"{LOOPBACK}:{port}", "--data-dir", str(folder / "data")]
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


class ServerWithClock(Server):
    """One `codeq test-server` process."""

    def __init__(self, program: str, log: Path) -> None:
        """Prepares a server; `start` starts it, and `wait_ready` learns its URL."""
        self.url, self.log, self.token = "", log, ""
        self._arguments = [program, "test-server"]
        self._process = None

    def start(self) -> None:
        """Starts the process."""
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(self._arguments, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def wait_ready(self) -> None:
        """Waits until the server prints its URL."""
        self.url = self._line()
        expect(self.url, "the test server ended")

    def advance(self, milliseconds: int) -> None:
        """Advances the clock, and waits until the server has applied all that became due."""
        assert self._process and self._process.stdin
        self._process.stdin.write(f"advance {milliseconds}\n".encode())
        expect_equal(self._line(), "ok", "answer to `advance`")

    def _line(self) -> str:
        assert self._process and self._process.stdout
        expect(select.select([self._process.stdout], [], [], LONGEST)[0], "the test server does not answer")
        return self._process.stdout.readline().decode().strip()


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

    def leader(self, without: Server | None = None) -> Server:
        """Waits until a node other than `without` leads the cluster, and returns it."""

        def look() -> Server | None:
            for node in self.nodes:
                try:
                    if node is not without and request(node.url, "GET", "/cluster/leader-check")[0] == 200:
                        return node
                except OSError:
                    pass
            return None

        leader: Server = until(look, "the cluster has a leader")
        return leader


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


def free_ports(count: int) -> list[int]:
    """Returns ports of the loopback address that no process uses, and that the system does not assign for a while."""
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        for listener in listeners:
            # A closed connection keeps the port in the state TIME_WAIT, in which a server can still ask for it.
            with socket.create_connection(listener.getsockname()):
                listener.accept()[0].close()
        return [listener.getsockname()[1] for listener in listeners]


def tail(log: Path) -> str:
    """Returns the beginnings of the last 20 lines of a file."""
    return "\n".join(line[:500] for line in log.read_text(errors="replace").splitlines()[-20:])

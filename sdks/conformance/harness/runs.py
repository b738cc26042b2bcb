"""The owner of every process and folder.

What a scenario starts ends with the scenario; the shared server ends with the run.
"""

import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .balancers import Balancer
from .expectations import IS_TIMED, Json
from .proxy import Call, Proxy, Treatment
from .servers import LOOPBACK, Cluster, Server, ServerWithClock, free_ports, tail
from .subject import Subject

STOPS = 200 if IS_TIMED else 20
"""Default number of times that a test stops a busy worker."""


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
        server = self._new_server(self._scene, "--env=dev", *settings)
        self._logs.append(server.log)
        return server

    def test_server(self) -> ServerWithClock:
        """Starts a server whose clock this scenario can advance."""
        server = ServerWithClock(self._program, self._folder / f"server-{self._name}.log")
        self._scene.callback(server.kill)
        self._logs.append(server.log)
        server.start()
        server.wait_ready()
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

    def credentials(self) -> Path:
        """Runs `codeq credentials create`, and returns the folder with the tokens and the settings."""
        folder = Path(tempfile.mkdtemp(dir=self._folder))
        subprocess.run([self._program, "credentials", "create", "--out", folder], check=True, capture_output=True)
        return folder

    def closed_port(self) -> int:
        """Returns a port that refuses connections. No other process can take it until the scenario ends."""
        held = self._scene.enter_context(socket.socket())
        held.bind((LOOPBACK, 0))
        return int(held.getsockname()[1])

    def cluster(self, *flags: str) -> Cluster:
        """Starts a cluster of three nodes for this scenario alone, with further flags of `codeq serve`."""
        ports = free_ports(6)
        members = ",".join(f"node-{number}={LOOPBACK}:{ports[number + 2]}" for number in (1, 2, 3))
        nodes = []
        for number in (1, 2, 3):
            settings = ["--node-id", f"node-{number}", "--initial-cluster", members, *flags]
            nodes.append(Server(self._program, self._folder, ports[number - 1], settings))
            self._scene.callback(nodes[-1].kill)
            self._logs.append(nodes[-1].log)
        return Cluster(nodes)

    def proxy(self, server: Server | Balancer, treat: Callable[[Call], Treatment]) -> Proxy:
        """Starts a proxy in front of `server`."""
        proxy = Proxy(server.url, treat)
        self._scene.callback(proxy.end)
        return proxy

    def balancer(self, kind: type[Balancer], server: Server | Proxy) -> Balancer:
        """Starts HAProxy or nginx in front of `server`."""
        balancer = kind(Path(tempfile.mkdtemp(dir=self._folder)), server.url)
        self._scene.callback(balancer.kill)
        self._logs.append(balancer.log)
        balancer.wait_ready()
        return balancer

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

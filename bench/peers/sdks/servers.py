"""The servers behind the libraries: codeq with its default settings, and Redis. Both sync each write to disk."""

import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from libraries import Library

sys.path.append(str(Path(__file__).resolve().parents[3] / "sdks/conformance"))
import harness
from harness import LOOPBACK, Failure

__all__ = ["Failure", "Server", "start_server"]

TASKS_PER_REQUEST = 100


class Codeq:
    """One node of codeq."""

    def __init__(self, stack: ExitStack, program: Path, folder: Path) -> None:
        """Starts the server. It ends with `stack`."""
        self._server = harness.Server(str(program.resolve()), folder, harness.free_ports(1)[0], [])
        stack.callback(self._server.kill)
        self._server.start()
        self._server.wait_ready()
        self.environment = {"CODEQ_ENDPOINTS": self._server.url}

    def unfinished(self) -> int:
        """Returns the number of tasks that are not completed."""
        counts = self._server.get("/v1/codeq/queues/bench?consistency=linearizable")
        return int(counts["enqueuedTotal"] - counts["completedTotal"])

    def fill(self, count: int, create: Callable[[int], None]) -> None:
        """Adds tasks like those of the producer. Lists of tasks are faster than its `create`."""
        task = {"command": "bench", "payload": {"text": "x" * 100}}
        for done in range(0, count, TASKS_PER_REQUEST):
            self._server.post("/v1/codeq/tasks/batch", {"tasks": [task] * min(TASKS_PER_REQUEST, count - done)})


class Redis:
    """Redis with `appendfsync always`."""

    def __init__(self, stack: ExitStack, counts: tuple[str, ...], folder: Path) -> None:
        """Starts the server. It ends with `stack`."""
        port = harness.free_ports(1)[0]
        command = ["redis-server", "--bind", LOOPBACK, "--port", str(port), "--dir", str(folder), "--save", ""]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        stack.callback(process.kill)

        def connect() -> socket.socket | None:
            harness.expect(process.poll() is None, "redis-server has ended")
            try:
                return socket.create_connection((LOOPBACK, port))
            except ConnectionRefusedError:
                return None

        self._connection = stack.enter_context(harness.until(connect, "Redis listens"))
        self._answers = stack.enter_context(self._connection.makefile())
        self._counts = counts
        self.environment = {"REDIS_PORT": str(port)}

    def unfinished(self) -> int:
        """Returns the number of tasks that are not completed."""
        return sum(map(int, self._ask(*self._counts)))

    def fill(self, count: int, create: Callable[[int], None]) -> None:
        """Adds tasks with the producer's `create`, which knows their format. Syncs are off meanwhile to save time."""
        self._ask("CONFIG SET appendfsync no")
        create(count)
        self._ask("CONFIG SET appendfsync always")

    def _ask(self, *commands: str) -> list[str]:
        """Sends commands that each have an answer of one line."""
        self._connection.sendall("".join(f"{command}\r\n" for command in commands).encode())
        answers = [self._answers.readline() for _ in commands]
        harness.expect(all(answer.startswith(("+", ":")) for answer in answers), f"Redis answered {commands} with {answers}")
        return [answer[1:] for answer in answers]


Server = Codeq | Redis


@contextmanager
def start_server(library: Library, codeq: Path, folder: Path) -> Iterator[Server]:
    """Runs a new server for a library, with its data in `folder`."""
    with ExitStack() as stack:
        yield Redis(stack, library.redis_counts, folder) if library.redis_counts else Codeq(stack, codeq, folder)

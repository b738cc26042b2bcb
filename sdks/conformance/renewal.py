"""Runs workers with short-lived tokens through two key rotations, an outage of the issuer and a restart of the server.

`cargo xtask sdks --renewal` builds the subjects and starts this program. It needs `openssl`. It exits with 1 if a worker has ended
or a task is lost. All times are multiples of a token's lifetime, which is a twentieth of the run.
"""

import argparse
import base64
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import LOOPBACK, Failure, Json, Server, Subject, expect, expect_equal, free_ports, request, tail, until
from scenarios.steps import sleeps, work

LIFETIMES = 20
"""Length of the run."""
RENEWAL = 1 / 3
"""Age at which a token is replaced."""
TASKS = 1 / 20
"""Time between two tasks of a worker, and the time that each takes."""
CHECKER = "the-token-of-the-runner"
"""A static token, so that the runner does not depend on the issuer."""


def encoded(data: bytes) -> str:
    """Returns Base64 as JSON Web Tokens have it."""
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str | Path, given: bytes = b"") -> bytes:
    """Runs `openssl` and returns its output."""
    return subprocess.run(["openssl", *arguments], input=given, capture_output=True, check=True).stdout


class Issuer(ThreadingHTTPServer):
    """Publishes its keys through discovery, and writes tokens into files as Kubernetes does."""

    daemon_threads = True

    def __init__(self, folder: Path, lifetime: float) -> None:
        """Listens on a free port. `lifetime` is that of tokens, in seconds."""
        super().__init__((LOOPBACK, 0), IssuerHandler)
        self.url = f"http://{LOOPBACK}:{self.server_address[1]}"
        self.is_away = False
        self.keys: list[Json] = []
        self._folder = folder
        self._lifetime = lifetime
        self._files: dict[str, Path] = {}
        self._rotations = 0
        self._issued = 0.0
        self.rotate()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def rotate(self) -> None:
        """Signs with a new key from now on, without announcing it first. The former key stays published."""
        self._rotations += 1
        name = f"key-{self._rotations}"
        openssl("genrsa", "-out", self._folder / name, "2048")
        modulus = openssl("rsa", "-in", self._folder / name, "-noout", "-modulus").decode().partition("=")[2]
        self.keys = [*self.keys[-1:], {"kty": "RSA", "kid": name, "n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}]
        self._issued = 0

    def token_file(self, subject: str) -> Path:
        """Returns the file that has the current token of `subject`."""
        self._files[subject] = self._folder / f"{subject}.token"
        self._write(subject)
        return self._files[subject]

    def maybe_renew(self) -> None:
        """Replaces the tokens if they are due, unless the issuer is away."""
        if not self.is_away and time.time() - self._issued >= RENEWAL * self._lifetime:
            self._issued = time.time()
            for subject in self._files:
                self._write(subject)

    def _write(self, subject: str) -> None:
        key = self.keys[-1]["kid"]
        claims = {"iss": self.url, "aud": "codeq", "sub": subject, "exp": round(time.time() + self._lifetime)}
        message = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": key}, claims))
        signature = openssl("dgst", "-sha256", "-sign", self._folder / key, given=message.encode())
        new = self._folder / "new.token"
        new.write_text(f"{message}.{encoded(signature)}\n")
        new.replace(self._files[subject])


class IssuerHandler(BaseHTTPRequestHandler):
    """Serves the discovery document and the key set."""

    server: Issuer

    def log_message(self, format: str, *args: object) -> None:
        """Writes no log."""

    def do_GET(self) -> None:
        """Answers with 503 while the issuer is away."""
        issuer = self.server
        document = {"keys": issuer.keys} if self.path == "/keys" else {"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"}
        self.send_response(503 if issuer.is_away else 200)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


@dataclass
class Worker:
    """A process that works on the queue `name`, with the tasks that were created for it."""

    name: str
    process: Subject
    tasks: list[str] = field(default_factory=list)

    def check_runs(self) -> None:
        """Fails if the worker has ended."""
        ends = [event.members for name in ("ended", "drained") for event in self.process.events(name)]
        expect(self.process.is_open and not ends, f"the worker {self.name} has ended: {ends}\n{tail(self.process.log)}")


class Renewal:
    """The issuer, the server and the workers of a run."""

    def __init__(self, program: str, lifetime: float, stack: ExitStack) -> None:
        """Starts the issuer and the server. `stack` ends all processes."""
        self._program = program
        self._lifetime = lifetime
        self._stack = stack
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="codeq-renewal-")))
        self._issuer = Issuer(self._folder, lifetime)
        self._workers: list[Worker] = []
        rules = [{"role": "worker"}, {"when": {"sub": "{queue}"}}]
        auth = {
            "issuers": [{"issuer": self._issuer.url, "rules": rules, "clockSkew": "0s"}],
            "producer": {"provider": "static", "config": {"token": CHECKER}},
            "defaultTenant": "renewal",
        }
        settings = self._folder / "settings.json"
        settings.write_text(json.dumps({"auth": auth, "grpc": {"enforceTokenExpiry": True}}))
        self._server = Server(program, self._folder, free_ports(1)[0], ["--raft=false", "--config", str(settings)])
        self._server.token = CHECKER
        stack.callback(self._server.kill)
        self._server.start()
        self._server.wait_ready()

    def start_workers(self, subjects: dict[str, list[str]]) -> None:
        """Starts the worker of each subject, and `codeq worker run`."""
        for name, command in subjects.items():
            process = self._start(name, command, {"CODEQ_TOKEN_FILE": str(self._issuer.token_file(name))})
            work(process, name, lease_ms=round(self._lifetime * 500))
        token_file = str(self._issuer.token_file("command"))
        handler = ["sleep", str(TASKS * self._lifetime)]
        self._start(
            "command", [self._program, "worker", "run", "command", "--slots", "4", "--token-file", token_file, "--", *handler], {}
        )

    def _start(self, name: str, command: list[str], variables: dict[str, str]) -> Subject:
        environment = {key: value for key, value in os.environ.items() if not key.startswith("CODEQ_")}
        process = Subject(command, self._folder / f"{name}.log", {**environment, "CODEQ_ENDPOINTS": self._server.url, **variables})
        self._stack.callback(process.kill)
        self._workers.append(Worker(name, process))
        return process

    def play(self) -> None:
        """Creates tasks for the length of the run, and causes the events."""
        events: list[tuple[float, str, Callable[[], None]]] = [
            (4, "the issuer rotates its key", self._issuer.rotate),
            (8, "the issuer goes away", lambda: setattr(self._issuer, "is_away", True)),
            (8.2, "the server is killed and restarts without keys", self._restart),
            (9.5, "the issuer returns; all tokens have expired", lambda: setattr(self._issuer, "is_away", False)),
            (14, "the issuer rotates its key", self._issuer.rotate),
        ]
        begun = time.monotonic()
        while (elapsed := time.monotonic() - begun) < LIFETIMES * self._lifetime:
            if events and elapsed >= events[0][0] * self._lifetime:
                _, text, cause = events.pop(0)
                print(f"{elapsed:6.0f} s  {text}", flush=True)
                cause()
            self._keep_up()
            for worker in self._workers:
                task = {"command": worker.name, "payload": sleeps(round(TASKS * self._lifetime * 1000))}
                worker.tasks.append(self._server.post("/v1/codeq/tasks", task)["id"])
            time.sleep(TASKS * self._lifetime)

    def _keep_up(self) -> None:
        self._issuer.maybe_renew()
        for worker in self._workers:
            worker.check_runs()

    def _restart(self) -> None:
        self._server.kill()
        self._server.start()
        self._server.wait_ready()
        token = self._issuer.token_file("probe").read_text().strip()
        status, problem = request(self._server.url, "GET", "/v1/codeq/whoami", token=token)
        expect_equal((status, problem.get("code")), (503, "issuer_unavailable"), "answer to a valid token")

    def check_tasks(self) -> None:
        """Waits until every task has completed, and prints the numbers of each worker."""
        for worker in self._workers:

            def ended(queue: str = worker.name) -> list[Json] | None:
                self._keep_up()
                tasks = self._server.tasks(queue)
                return None if any(task["state"] in ("READY", "DELAYED", "LEASED") for task in tasks) else tasks

            tasks = until(ended, f"the tasks of {worker.name} have ended")
            lost = set(worker.tasks) - {task["id"] for task in tasks if task["state"] == "COMPLETED"}
            expect(not lost, f"{len(lost)} tasks of {worker.name} have not completed, such as {min(lost, default='')}")
            repeated = sum(task["attempts"] > 1 for task in tasks)
            print(f"ok  {worker.name:12} still runs; {len(tasks)} tasks completed, {repeated} of them in a later attempt")


def main() -> int:
    """Plays the run and returns the exit status."""
    parser = argparse.ArgumentParser(description="Run workers whose tokens expire and are renewed.")
    parser.add_argument("--program", required=True, help="path of the codeq binary")
    parser.add_argument("--minutes", type=int, default=20, help="length of the run (default: 20, with tokens that last a minute)")
    parser.add_argument(
        "--subject", nargs=2, action="append", default=[], metavar=("NAME", "COMMAND"), help="a subject; may be repeated"
    )
    options = parser.parse_args()
    if options.minutes < 2:
        parser.error("--minutes must be at least 2")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        try:
            renewal = Renewal(options.program, options.minutes * 60 / LIFETIMES, stack)
            renewal.start_workers({name: shlex.split(command) for name, command in options.subject})
            renewal.play()
            renewal.check_tasks()
        except Failure as failure:
            print(f"FAILED  {failure}")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

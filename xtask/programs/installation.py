"""A server with its command line, and the ways in which a program of a release can meet it.

`cargo xtask programs` sets `VERSIONS` to a folder with a folder for each release, and one named `current`. Each has the
program `codeq` and the folders `sdks` and `deploy` of its version.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest
from harness import LONGEST, LOOPBACK, Json, Server, free_ports, request, until

VERSIONS = Path(os.environ["VERSIONS"])
CURRENT = "current"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("CODEQ_")}
PATIENT = f'codeq() {{ command codeq --timeout {LONGEST:.0f}s "$@"; }}; '
"""The beginning of each script. On a busy machine, the default time limit of a command is too short."""

RELEASED = "released"
"""The server of the release."""
UPGRADED = "upgraded"
"""The current server, with a data directory that the release has created."""
MIDWAY = "midway"
"""The server of the release, until the program calls `may_upgrade`."""
SETTING = "setting"
"""The current server, with new data and the setting that selects the defaults of the release."""
NEW = "new"
"""The current server, with new data."""


def written_for(release: str, *setups: str) -> pytest.MarkDecorator:
    """Runs a program of `release` on that release, and in each of the `setups`."""
    cases = [pytest.param(release, setup, id=f"{release}-{setup}") for setup in (RELEASED, *setups)]
    return pytest.mark.parametrize(("release", "setup"), cases)


class Installation(Server):
    """One server. Calling it runs the command line of the server's version."""

    def __init__(self, folder: Path, release: str, setup: str, settings: dict[str, str]) -> None:
        """Prepares a server in `folder`; `start` starts it. `settings` are environment variables."""
        [port] = free_ports(1)
        self.url, self.token = f"http://{LOOPBACK}:{port}", ""
        self.folder, self.data, self.log = folder, folder / f"data-{port}", folder / f"server-{port}.log"
        self.version = CURRENT if setup in (SETTING, NEW) else release
        self._setup = setup
        self._arguments = ["serve", "--http-addr", f"{LOOPBACK}:{port}", "--data-dir", str(self.data), "--raft=false"]
        self._arguments += ["--log-level", "warn", "--drain-delay", "0s", "--disk-low", "0", "--disk-critical", "0"]
        self._settings = settings | ({"CODEQ_DEFAULTS": release.removesuffix(".0")} if setup == SETTING else {})
        self._process = None

    def start(self) -> None:
        """Starts the server, and waits until it is ready."""
        command = [VERSIONS / self.version / "codeq", *self._arguments]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT | self._settings)
        self.wait_ready()

    def stop(self) -> None:
        """Stops the server as a service manager does."""
        assert self._process
        self.signal(signal.SIGTERM)
        assert self._process.wait(LONGEST) == 0

    def upgrade(self) -> None:
        """Replaces the server by the current one."""
        self.stop()
        self.version = CURRENT
        self.start()

    def may_upgrade(self) -> None:
        """Marks the point of a program at which the setup `MIDWAY` upgrades the server."""
        if self._setup == MIDWAY:
            self.upgrade()

    def run(self, *command: str | Path, status: int = 0, **variables: str) -> str:
        """Runs a program that finds the server and `codeq`. Checks its exit status, and returns its standard output."""
        variables |= {"CODEQ_ENDPOINTS": self.url, "PATH": f"{VERSIONS / self.version}:{os.environ['PATH']}"}
        end = subprocess.run(
            command, cwd=self.folder, env=ENVIRONMENT | variables, stdout=subprocess.PIPE, timeout=LONGEST, check=False
        )
        assert end.returncode == status, f"{command} printed {end.stdout!r}"
        return end.stdout.decode().strip()

    def shell(self, script: str, status: int = 0) -> str:
        """Like `run`, for a shell script."""
        return self.run("sh", "-ec", PATIENT + script, status=status)

    def __call__(self, words: str, *values: object, status: int = 0) -> str:
        """Runs `codeq` with these words, followed by each of the `values` as JSON."""
        return self.shell(f"codeq {words} {shlex.join(map(json.dumps, values))}", status)

    def send(self, method: str, path: str, body: Json) -> tuple[int, str | None]:
        """Sends a request, and returns its status and its error code."""
        status, answer = request(self.url, method, f"/v1/codeq/{path}", body)
        return status, answer.get("code")

    def work(self, queue: str, script: str = "true", tasks: int = 1) -> None:
        """Runs a shell script for this number of attempts."""
        self(f"worker run {queue} --tasks {tasks} -- sh -ec {shlex.quote(PATIENT + script)}")

    def states(self, queue: str) -> list[str]:
        """Returns the states of the tasks of a queue, sorted."""
        return sorted(task["state"] for task in self.tasks(queue))

    def wait_batch(self, batch: str, state: str, **counts: int) -> None:
        """Waits until a batch has this state and these numbers of tasks."""

        def has_them() -> bool:
            found = self.get(f"/v1/codeq/batches/{batch}")
            return found["state"] == state and counts.items() <= found["counts"].items()

        until(has_them, f"the batch is {state} with {counts}")

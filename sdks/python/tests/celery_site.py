"""A Celery application with real workers, for tests."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from celery import Celery
from harness import IS_TIMED, LONGEST, Server

from codeq import Codeq, Task

TESTS = Path(__file__).parent
LEASE = 3 if IS_TIMED else 12
"""Length in seconds of leases that a test outlasts. A worker keeps them through a stall of half that time."""


class Site:
    """The application `celery_probes` with a queue and a folder of its own."""

    def __init__(self, servers: list[Server], folder: Path, **settings: object) -> None:
        """`settings` are further settings of Celery."""
        url = ";".join(server.url.replace("http", "codeq") for server in servers)
        self.queue, self.folder = f"celery.{uuid4().hex}", folder
        self.settings: dict[str, object] = {"broker_transport": "codeq.celery:Transport", "broker_url": url, "result_backend": url}
        self.settings |= {
            "task_default_queue": self.queue,
            "control_exchange": self.queue,
            "worker_proc_alive_timeout": LONGEST,
            **settings,
        }
        self.celery = Celery(set_as_current=False)
        self.celery.conf.update(self.settings)
        self.codeq = Codeq([server.url for server in servers])

    def call(self, name: str, *arguments: object, **options: object) -> Any:
        return self.celery.signature(name, arguments, **options)

    @contextmanager
    def worker(self, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
        environment = {"PROBE_SETTINGS": json.dumps(self.settings), "PYTHONPATH": str(TESTS), "C_FORCE_ROOT": "1"}
        with program(["-m", "celery", "-A", "celery_probes", "worker", *flags], self.folder, environment) as process:
            yield process

    def runs(self) -> list[str]:
        path = self.folder / "runs"
        return sorted(path.read_text().split()) if path.exists() else []

    def release(self) -> None:
        (self.folder / "released").touch()

    def tasks(self, result: Any) -> list[Task]:
        """Returns the tasks of a call."""
        found = self.codeq.find(queue=self.queue, labels={"celery.id": result.id}, order="created")
        return [self.codeq.get(task.id) for task in found]

    def ended(self, result: Any) -> Task:
        return self.codeq.wait(self.tasks(result)[0].id, LONGEST)

    def outlast_lease(self, lease: float) -> None:
        """Waits until the lease of a task that is claimed now and never extended has expired."""
        queue = f"{self.queue}.clock"
        task = self.codeq.create(queue, {}, max_attempts=1)
        self.codeq.request("POST", "/v1/codeq/tasks/claim", {"commands": [queue], "leaseSeconds": lease})
        assert self.codeq.wait(task.id, LONGEST).state == "DEAD"


@contextmanager
def program(arguments: list[str], folder: Path, environment: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs Python with its output in the file `log`, and kills it with its children after the block."""
    command = [sys.executable, *arguments]
    # The variable can select another version of Celery.
    environment["PYTHONPATH"] += os.pathsep + os.environ.get("PYTHONPATH", "")
    with (
        (folder / "log").open("ab") as log,
        subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log, start_new_session=True) as process,
    ):
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            sys.stdout.write((folder / "log").read_text())

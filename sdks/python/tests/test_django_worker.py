"""Follows docs/use/django.md in a new project, and runs `manage.py codeq_worker` there."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness import LONGEST, Server, until

from codeq import Codeq

PAGE = Path(os.environ.get("CHECKOUT", Path(__file__).parents[3])) / "docs/use/django.md"
BLOCKS = re.findall(r"^```(\w+)(?: file=(\S+))?\n(.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE)
_INSTALL, START, WORKER, ENQUEUE, SCHEDULE = (text for language, _, text in BLOCKS if language == "sh")
LONG_TASKS = """
import os, time
from pathlib import Path
from django.tasks import task

@task
def wait_for(path):
    Path(path + ".started").touch()
    while not Path(path).exists():
        time.sleep(0.02)

@task(takes_context=True)
def crash_once(context):
    if context.attempt == 1:
        os._exit(3)
    return context.task_result.worker_ids[-1]
"""


class Project:
    """The project of the page."""

    def __init__(self, folder: Path, server: Server) -> None:
        """Creates it in `folder`."""
        self.folder = folder
        programs = [Path(sys.executable).parent, Path(os.environ.get("CODEQ_PROGRAM", "codeq")).parent, os.environ["PATH"]]
        self._environment = {"PATH": ":".join(map(str, programs)), "CODEQ_ENDPOINTS": server.url}
        self.run(START)
        for _, file, text in BLOCKS:
            if file:
                with (folder / file).open("a") as opened:
                    opened.write(text)
        (folder / "shop/long.py").write_text(LONG_TASKS)

    def run(self, script: str) -> str:
        return subprocess.check_output(["sh", "-ec", script], cwd=self.folder, env=self._environment, text=True, timeout=LONGEST)

    @contextmanager
    def worker(self, *flags: str) -> Iterator[subprocess.Popen[str]]:
        command = [*shlex.split(WORKER), *flags]
        with subprocess.Popen(command, cwd=self.folder, env=self._environment, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield process
                assert process.wait(LONGEST) == 0
            finally:
                process.kill()


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory, server: Server) -> Project:
    return Project(tmp_path_factory.mktemp("django"), server)


def test_the_page_and_a_graceful_stop(project: Project, app: Codeq) -> None:
    [printed] = [text for language, _, text in BLOCKS if language == "text"]
    gate = project.folder / "gate"
    with project.worker() as worker:
        assert project.run(ENQUEUE) == printed
        project.run(SCHEDULE)
        assert app.wait(app.schedules.run("default", "digest").id, LONGEST).result["value"] == "sent to team@example.com"
        app.schedules.delete("default", "digest")
        running = app.create("default", {"task": "shop.long.wait_for", "args": [str(gate)]})
        until(gate.with_suffix(".started").exists, "the task runs")
        worker.terminate()
        assert worker.stderr and any("stopping; 1 running" in line for line in worker.stderr)
        gate.touch()
    assert (app.get(running.id).state, app.get(running.id).attempts) == ("COMPLETED", 1)
    assert app.wait(running.id).result["worker"].endswith(f":{worker.pid}")


def test_an_error_after_a_commit_is_visible_without_a_log_configuration(project: Project) -> None:
    program = """
from django.conf import settings
from django.db import transaction
from codeq.django import on_commit
from shop.tasks import confirm

settings.DEBUG = False
with transaction.atomic():
    on_commit(confirm).enqueue("x" * (1 << 20))
"""
    printed = project.run(f"python manage.py shell --command {shlex.quote(program)} 2>&1")
    assert "cannot enqueue the task shop.tasks.confirm after the commit" in printed


def test_a_crash_of_a_process_fails_one_attempt(project: Project, app: Codeq) -> None:
    created = app.create("default", {"task": "shop.long.crash_once"})
    with project.worker("--processes=1", "--instance=shop-1") as worker:
        ended = app.wait(created.id, LONGEST)
        worker.terminate()
    assert (ended.state, ended.attempts) == ("COMPLETED", 2)
    assert ended.result == {"value": "shop-1", "worker": "shop-1"}

"""Runs DAGs while each of three nodes in turn is killed and frozen: `python with_faults.py CODEQ FOLDER`.

Airflow has the settings of docs/use/celery.md and its default timeouts. Each fault begins while a task runs, and lasts until the
DAG has ended and the worker has answered a ping.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[2] / "sdks/conformance"))

from harness import LOOPBACK, Cluster, Json, Run, Server, expect, expect_equal, free_ports, until  # noqa: E402
from harness.servers import request, tail  # noqa: E402

WORKER = "celery@probe"
TASKS = ("first", "left", "right")
RUNS = "/api/v2/dags/probe/dagRuns"


class Airflow:
    """The API server, the scheduler, a worker and Flower."""

    def __init__(self, stack: ExitStack, home: Path, cluster: Cluster) -> None:
        """The programs end with `stack`."""
        self._stack, self._home = stack, home
        api, flower = free_ports(2)
        self._api, self._flower = f"http://{LOOPBACK}:{api}", f"http://{LOOPBACK}:{flower}"
        [settings] = re.findall("```ini\n(.*?)```", (HERE.parents[2] / "docs/use/celery.md").read_text(), re.DOTALL)
        for name, node in zip("abc", cluster.nodes, strict=True):
            settings = settings.replace(f"node-{name}:8080", node.url.removeprefix("http://"))
        (home / "airflow.cfg").write_text(settings)
        self._environment = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}",
            "AIRFLOW_HOME": str(home),
            "AIRFLOW__CORE__DAGS_FOLDER": str(HERE / "dags"),
            "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "true",
            "AIRFLOW__API__BASE_URL": self._api,
            "AIRFLOW__API_AUTH__JWT_SECRET": os.urandom(32).hex(),
            "FLOWER_UNAUTHENTICATED_API": "true",
        }
        self._run("airflow db migrate")
        self._run("airflow dags reserialize")
        self._start("api", f"airflow api-server --host {LOOPBACK} --port {api}")
        self._start("flower", f"airflow celery flower --hostname {LOOPBACK} --port {flower}")
        self._start("worker", f"airflow celery worker --skip-serve-logs --concurrency 2 --celery-hostname {WORKER}")
        self._start("scheduler", "airflow scheduler --skip-serve-logs")
        self._token = until(lambda: get(self._api, "/auth/token"), "the API server answers")["access_token"]
        until(lambda: WORKER in get(self._flower, "/api/workers?refresh=1"), "Flower shows the worker")
        until(
            lambda: "broker_url" in get(self._flower, "/api/workers?refresh=1")[WORKER].get("conf", ()), "Flower shows its settings"
        )
        # Flower does the same every few seconds, which could be after the first task.
        self._celery("control enable_events")

    def run_dag(self, name: str, fault: AbstractContextManager[None]) -> None:
        """Runs the DAG once through a fault."""
        status, answer = request(self._api, "POST", RUNS, {"dag_run_id": name, "logical_date": None}, token=self._token)
        expect(status == 200, f"cannot start the DAG: {answer}")
        until(lambda: f"{name}/first" in self._runs(), "the first task runs")
        with fault:
            (self._home / name).touch()
            until(lambda: self._state(name) in ("success", "failed"), "the DAG ends")
            expect_equal(self._state(name), "success", f"state of {name}")
            self._celery("inspect ping")

    def check(self, names: list[str]) -> None:
        """Checks what has run, and what Flower and Airflow show."""

        def succeeded() -> int:
            return sum(task["succeeded"] is not None for task in get(self._flower, "/api/tasks").values())

        until(lambda: succeeded() == len(names) * len(TASKS), "Flower shows that all tasks have succeeded")
        until(lambda: get(self._flower, "/api/workers?status=1").get(WORKER), "Flower shows that the worker is online")
        expect(WORKER in self._run("airflow celery list-workers"), "Airflow does not list the worker")
        expect_equal(sorted(self._runs()), sorted(f"{name}/{task}" for name in names for task in TASKS), "runs")

    def _state(self, name: str) -> object:
        return get(self._api, f"{RUNS}/{name}", self._token).get("state")

    def _runs(self) -> list[str]:
        return path.read_text().split() if (path := self._home / "runs").exists() else []

    def _celery(self, command: str) -> None:
        self._run(f"celery --app airflow.providers.celery.executors.celery_executor.app {command} -d {WORKER}")

    def _run(self, command: str) -> str:
        done = subprocess.run(command.split(), env=self._environment, capture_output=True, text=True, check=False)
        expect(done.returncode == 0, f"`{command}` has failed: {done.stdout}{done.stderr}")
        return done.stdout

    def _start(self, name: str, command: str) -> None:
        with (self._home / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command.split(), env=self._environment, stdout=log, stderr=log, start_new_session=True)
        self._stack.enter_context(process)
        self._stack.callback(os.killpg, process.pid, signal.SIGKILL)


def get(url: str, path: str, token: str = "") -> Json:
    """Returns the response, or nothing while the program starts."""
    with suppress(ConnectionError):
        return request(url, "GET", path, token=token)[1]
    return {}


@contextmanager
def killed(node: Server) -> Iterator[None]:
    """Kills a node, and starts it again after the block."""
    node.kill()
    yield
    node.start()


def main(program: str, home: Path) -> None:
    """Raises `Failure`."""
    home.mkdir()
    with Run(program, []) as run, ExitStack() as stack:
        cluster, names = run.cluster(), []
        try:
            airflow = Airflow(stack, home, cluster)
            for fault in (killed, Server.paused):
                for number, node in enumerate(cluster.nodes, 1):
                    role = "leader" if node is cluster.leader() else "follower"
                    names.append(f"{fault.__name__}-{role}-{number}")
                    airflow.run_dag(names[-1], fault(node))
                    node.wait_ready()
                    sys.stdout.write(f"airflow: {names[-1]}: the DAG has succeeded, and the worker answers\n")
            airflow.check(names)
        except Exception:
            sys.stderr.writelines(f"--- {log.name}\n{tail(log)}\n" for log in home.glob("*.log"))
            raise
    sys.stdout.write("airflow: each task has run once, and Flower shows the worker and the tasks\n")


if __name__ == "__main__":
    # As an exception, SIGTERM ends the other programs too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    main(sys.argv[1], Path(sys.argv[2]).resolve())

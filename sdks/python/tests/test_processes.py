"""Worker processes: a function that crashes, hangs or blocks harms no other task."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from harness import IS_TIMED, LONGEST, Server, until

from codeq import Codeq, Task

PROGRAM = """
import ctypes, os, resource, signal, time
from codeq import Codeq, Release, current_job

app = Codeq()
kept = []

@app.task("{queue}")
def act(how: str, amount: int = 0) -> int:
    if how == "crash":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.kill(os.getpid(), signal.SIGSEGV)
    elif how == "block":
        current_job().progress(1, str(os.getpid()))
        ctypes.PyDLL(None).sleep(amount)  # It keeps the interpreter's lock.
    elif how == "wait" and current_job().wait(amount):
        raise Release
    elif how == "grow":
        kept.append(b"x" * (amount << 20))
    elif how == "fail":
        raise KeyError("customer")
    return os.getpid()

@app.task("{queue}.async")
async def wait() -> str:
    await current_job().aprogress(1)
    return await current_job().await_interruption()

@app.on_event
def show(event):
    if event.error:
        print(event.kind, repr(event.error), "in act" in str(event.error.__cause__), flush=True)
"""


class Supervised:
    def __init__(self, app: Codeq, queue: str, process: subprocess.Popen[str]) -> None:
        """`process` is the supervisor."""
        self.app, self.queue, self.process = app, queue, process

    def create(self, how: str, amount: int = 0) -> str:
        return self.app.create(self.queue, {"how": how, "amount": amount}, max_attempts=1).id

    def ended(self, task: str) -> Task:
        return self.app.wait(task, LONGEST)

    def run(self, how: str, amount: int = 0) -> Any:
        task = self.ended(self.create(how, amount))
        return task.error or task.result["value"]

    def blocked(self) -> tuple[str, int]:
        """Returns a task whose function does not end, and the id of its process."""
        task = self.create("block", 600)
        return task, int(until(lambda: self.app.get(task).progress_text, "the function runs"))


Start = Callable[..., Supervised]


@pytest.fixture
def start(server: Server, app: Codeq, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Start]:
    queue = f"python.{request.node.name}"[:100].replace("[", ".").replace("]", "")
    environment = {"CODEQ_ENDPOINTS": server.url, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}

    def start(*options: str, more: str = "", command: str = "-m codeq worker tasks:app") -> Supervised:
        (tmp_path / "tasks.py").write_text(PROGRAM.format(queue=queue) + more)
        arguments = [sys.executable, *command.split(), *options]
        process = stack.enter_context(subprocess.Popen(arguments, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True))
        stack.callback(process.terminate)
        return Supervised(app, queue, process)

    with ExitStack() as stack:
        yield start


def has_ended(process: int) -> bool:
    status = subprocess.run(["ps", "-o", "stat=", "-p", str(process)], capture_output=True, text=True, check=False).stdout
    return status.strip()[:1] in ("", "Z")


MANY = """
@app.task_many(act.queue + ".many", size=3, linger=600)
def many(ends: list[str]) -> list[str]:
    while not os.path.exists(ends[0]):
        time.sleep(0.05)
    return [str(job.interruption and job.interruption.value) for job in current_job().group]
"""


@pytest.mark.parametrize("unit", ["processes", "slots"])
def test_the_time_limit_of_a_task_spares_the_others_of_its_call(start: Start, app: Codeq, tmp_path: Path, unit: str) -> None:
    worker = start(f"--{unit}", "1", more=MANY)
    queue, end = f"{worker.queue}.many", tmp_path / "end"
    unlimited = app.create(queue, str(end), max_attempts=1)
    patient = app.create(queue, str(end), max_attempts=1, attempt_timeout=600)
    limited = app.create(queue, str(end), max_attempts=1, attempt_timeout=3)
    assert worker.ended(limited.id).state == "DEAD"
    end.touch()
    assert [worker.ended(task.id).result for task in (unlimited, patient)] == [{"value": "None"}] * 2


def test_a_crash_a_hang_and_a_block_harm_no_other_task(start: Start) -> None:
    lease = 2 if IS_TIMED else 8
    worker = start("--processes", "3", "--lease", str(lease), "--time-limit", str(3 * lease))
    hanging, process = worker.blocked()
    blocking = worker.create("block", lease + 2)
    assert "was killed by signal 11" in worker.run("crash")
    assert worker.run("fail") == "KeyError: 'customer'"
    assert worker.ended(blocking).state == "COMPLETED"
    assert f"time limit of {3 * lease} s" in str(worker.ended(hanging).error)
    until(lambda: has_ended(process), "the hanging process is killed")
    tasks = [worker.create("wait", 1) for _ in range(3)]
    assert [worker.ended(task).state for task in tasks] == ["COMPLETED"] * 3
    worker.process.terminate()
    assert "failed KeyError('customer') True\n" in worker.process.communicate()[0]
    assert worker.process.returncode == 0


def test_failures_in_processes_have_their_type_and_stack(start: Start) -> None:
    worker = start("--processes", "1")
    raised, crashed = worker.ended(worker.create("fail")), worker.ended(worker.create("crash"))
    assert raised.error_type == "KeyError"
    assert 'in act\n    raise KeyError("customer")' in (raised.error_stack or "")
    assert (crashed.error_type, crashed.error_stack) == ("codeq.worker.processes.ProcessDied", None)
    [instance] = [each for listed in worker.app.workers(worker.queue) for each in listed.instances if worker.queue in each.queues]
    assert instance.name.endswith(f":{worker.process.pid}")


def test_processes_are_replaced_by_memory_by_tasks_and_after_their_death(start: Start) -> None:
    worker = start("--processes", "1", "--max-memory-mib", "100", "--max-tasks", "3")
    first = worker.run("nothing")
    assert worker.run("grow", 120) == first
    processes = [worker.run("nothing") for _ in range(4)]
    assert first != processes[0] == processes[1] == processes[2] != processes[3]
    os.kill(processes[3], signal.SIGKILL)
    until(lambda: not Path(f"/proc/{processes[3]}").exists(), "the supervisor has noticed the death")
    assert isinstance(worker.run("nothing"), int)


def test_a_stop_asks_the_functions_and_then_kills_their_processes(start: Start) -> None:
    worker = start("--processes", "3", "--drain", "0", "--stop", "2" if IS_TIMED else "8")
    waiting = worker.create("wait", 600)
    coroutine = worker.app.create(f"{worker.queue}.async", {}).id
    stubborn, process = worker.blocked()
    until(lambda: worker.app.get(coroutine).progress, "the coroutine runs")
    worker.process.terminate()
    assert worker.process.wait(LONGEST) == 0
    assert [(task.state, task.attempts) for task in map(worker.app.get, (waiting, stubborn))] == [("READY", 0)] * 2
    assert worker.ended(coroutine).result == {"value": "stopping"}
    assert has_ended(process)


def test_the_processes_of_a_program_end_with_their_supervisor(start: Start) -> None:
    worker = start(more='if __name__ == "__main__":\n    app.work(processes=1)', command="tasks.py")
    process = worker.run("nothing")
    worker.process.kill()
    until(lambda: has_ended(process), "the process has ended")


def test_a_process_that_cannot_start_ends_the_worker(start: Start) -> None:
    worker = start("--processes", "1", more="import multiprocessing\nassert multiprocessing.parent_process() is None")
    assert worker.process.wait(LONGEST) == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"processes": 1}, "must be a global variable"),
        ({"processes": 1, "slots": 2}, "either slots or processes"),
        ({"processes": 0}, "processes must be greater than zero"),
        ({"max_tasks": 1}, "set processes too"),
        ({"instance": "a b"}, "invalid instance"),
    ],
)
def test_invalid_options_are_refused(options: Any, message: str) -> None:
    app = Codeq()
    app.task("a")(lambda: None)
    with pytest.raises(ValueError, match=message):
        app.worker(**options)


TALK = """
import logging
from codeq import LogHandler

logging.getLogger().addHandler(LogHandler())

@app.task(act.queue + ".talk")
def talk(how: str, lines: int) -> None:
    for number in range(lines):
        logging.getLogger("shop").info("line %d", number)
    act(how, 600)

@app.task_many(act.queue + ".many", size=2, linger=600)
def many(words: list[str]) -> None:
    for job, word in zip(current_job().group, words):
        job.log(word)
"""


def test_the_log_outlasts_a_crash_and_a_time_limit(start: Start, app: Codeq) -> None:
    # Only the blocking function has a short time limit, because many lines take long on a busy machine.
    for how, lines, limit in [("block", 2, "5"), ("crash", 2_000, "600")]:
        worker = start("--processes", "1", "--time-limit", limit, more=TALK)
        task = worker.ended(app.create(f"{worker.queue}.talk", {"how": how, "lines": lines}, max_attempts=1).id)
        if how == "block":
            worker.process.terminate()
            worker.process.wait(LONGEST)
        [log] = app.logs(task.id).logs
        assert task.state == "DEAD"
        assert log.text[13:].startswith("INFO shop: line 0\n")
        assert log.text.endswith(f" line {lines - 1}\n")
        assert (log.omitted_bytes > 0) == (how == "crash")
    tasks = [app.create(f"{worker.queue}.many", word).id for word in "ab"]
    assert [app.logs(worker.ended(task).id).logs[0].text[13:] for task in tasks] == ["a\n", "b\n"]


GATE = """
@app.task(act.queue + ".gate")
def gate(path: str) -> None:
    current_job().progress(1)
    while not os.path.exists(path):
        if current_job().wait(0.05):
            raise Release
"""


@pytest.mark.parametrize(("unit", "end"), [("processes", "finish"), ("slots", "finish"), ("slots", "signal")])
def test_a_drained_worker_waits_for_its_task_until_a_signal(start: Start, app: Codeq, tmp_path: Path, unit: str, end: str) -> None:
    name = f"drained-{unit}-{end}"
    program = f"logging.basicConfig(level='INFO', stream=sys.stdout); app.work({unit}=2, drain=0, instance='{name}')"
    worker = start("-c", f"import logging, sys; from tasks import app; {program}", more=GATE, command="-u")
    task = app.create(f"{worker.queue}.gate", {"path": str(tmp_path / "open")}).id
    until(lambda: app.get(task).progress, "the function runs")
    drained = app.drain_worker(name)
    assert (drained.name, drained.slots, drained.draining, drained.can_drain) == (name, 2, True, True)
    assert worker.process.stdout
    assert any("an operator drains this worker" in line for line in worker.process.stdout)
    if end == "signal":
        worker.process.terminate()
    else:
        with pytest.raises(TimeoutError):
            app.wait(task, 0.5)
        (tmp_path / "open").touch()
    assert worker.process.wait(LONGEST) == 0
    found = app.get(task)
    assert (found.state, found.attempts) == (("READY", 0) if end == "signal" else ("COMPLETED", 1))


def test_an_application_that_is_patched_by_gevent(start: Start) -> None:
    worker = start("--processes", "1", more="from gevent import monkey; monkey.patch_all()")
    first = worker.run("return")
    assert "signal 11" in worker.run("crash")
    second = worker.run("return")
    assert isinstance(first, int) and isinstance(second, int) and first != second
    worker.process.terminate()
    assert worker.process.wait(LONGEST) == 0

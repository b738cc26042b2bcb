"""Runs the conformance scenarios of README.md against the subject of an SDK.

The runner starts the servers itself, on free ports and in temporary folders, and ends only the processes that it started. It needs
Python 3.15, HAProxy and nginx. It prints one line per scenario and exits with 1 if a scenario failed.

Reading order: `scenarios/` (what is tested), `harness/` (servers, subjects and proxies).
"""

import argparse
import shlex
import shutil
import signal
import sys
import threading
import time
import traceback
from contextlib import ExitStack, suppress
from pathlib import Path
from types import FrameType

from failover import measure_failover
from harness import IS_TIMED, STOPS, Failure, Run
from measurement import measure
from scenarios import SCENARIOS

JOBS = 1 if IS_TIMED else 6
"""Default number of scenarios that run side by side. Most of them mainly wait."""


def main() -> int:
    """Runs the selected scenarios and returns the exit status."""
    parser = argparse.ArgumentParser(description="Run the conformance scenarios against the subject of an SDK.")
    parser.add_argument("--subject", help="command that starts the subject, for example 'python3 subject.py'")
    parser.add_argument("--program", default="codeq", help="path of the codeq binary (default: the one on the PATH)")
    parser.add_argument("--only", action="append", default=[], metavar="NAME", help="run this scenario; may be repeated")
    parser.add_argument("--jobs", type=int, default=JOBS, help=f"number of scenarios that run side by side (default: {JOBS})")
    parser.add_argument("--stops", type=int, default=STOPS, help=f"number of stops in the scenario stop_busy (default: {STOPS})")
    parser.add_argument("--list", action="store_true", help="list the scenarios and exit")
    parser.add_argument("--measure", type=float, metavar="SECONDS", help="print the tasks per second of the worker")
    parser.add_argument("--measure-failover", type=int, metavar="KILLS", help="print the gaps that kills of the leader cause")
    options = parser.parse_args()
    if options.list:
        for name, scenario in SCENARIOS.items():
            print(f"{name:21} {summary(scenario.__doc__)}")
        return 0
    if not options.subject:
        parser.error("the option --subject is required")
    if options.jobs < 1 or options.stops < 1:
        parser.error("--jobs and --stops must be at least 1")
    if options.measure_failover is not None and options.measure_failover < 1:
        parser.error("--measure-failover must be at least 1")
    program = shutil.which(options.program)
    if program is None:
        parser.error(f"cannot find the program {options.program!r}; pass its path with --program")
    unknown = [name for name in options.only if name not in SCENARIOS]
    if unknown:
        parser.error(f"unknown scenario {unknown[0]!r}; --list shows the names")

    signal.signal(signal.SIGTERM, end)
    with ExitStack() as stack:

        def new_run() -> Run:
            return stack.enter_context(Run(str(Path(program).resolve()), shlex.split(options.subject), options.stops))

        if options.measure:
            run = new_run()
            with run.scene("measure"):
                print(round(measure(run, options.measure)))
            return 0
        if options.measure_failover:
            for line in measure_failover(new_run(), options.measure_failover):
                print(line, flush=True)
            return 0
        names = options.only or list(SCENARIOS)
        passed = play_all([new_run() for _ in range(options.jobs)], names)
    print(f"{passed} of {len(names)} scenarios passed")
    return 0 if passed == len(names) else 1


def play_all(runs: list[Run], names: list[str]) -> int:
    """Plays the scenarios, one at a time in each run, and returns how many passed."""
    waiting = list(names)
    passed: list[bool] = []

    def job(run: Run) -> None:
        with suppress(IndexError):
            while True:
                passed.append(play(run, waiting.pop(0)))

    # Daemons, so that a signal ends the runner without waiting for the scenarios.
    threads = [threading.Thread(target=job, args=[run], daemon=True) for run in runs]
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    finally:
        waiting.clear()
    return sum(passed)


def play(run: Run, name: str) -> bool:
    """Plays one scenario, prints its line and returns whether it passed."""
    scenario = SCENARIOS[name]
    begun = time.monotonic()
    why = None
    with run.scene(name):
        try:
            scenario(run)
        except Failure as failure:
            why = str(failure)
        except Exception:  # A fault of the runner or an unexpected answer fails the scenario, not the whole run.
            why = traceback.format_exc().rstrip()
        if why is not None:
            why += run.diagnostics()
    seconds = time.monotonic() - begun
    line = f"{'ok' if why is None else 'FAILED':6} {name:21} {seconds:5.1f} s  {why or summary(scenario.__doc__)}\n"
    # One write, so that the lines of scenarios that run side by side do not mix.
    print(line, end="", flush=True)
    return why is None


def summary(text: str | None) -> str:
    """Returns the first line of a docstring."""
    return (text or "").strip().splitlines()[0]


def end(_number: int, _frame: FrameType | None) -> None:
    """Ends the runner on SIGTERM, so that it ends its servers and subjects."""
    sys.exit(143)


if __name__ == "__main__":
    sys.exit(main())

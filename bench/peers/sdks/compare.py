"""Compares the SDKs of codeq with the task queue libraries of their languages. ../README.md describes the method."""

import ctypes
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from libraries import BUILDS, LIBRARIES, Library
from running import build, note, parse_options, run_main, start_program
from servers import Failure, Server, start_server

CREATES = 2_000
"""Number of measured creates."""
WARM_UP_CREATES_MAX = 10_000
DRAIN_SECONDS_MAX = 3.0
WARM_UP_SECONDS_MAX = 120.0
QUICK_DIVISOR = 5


@dataclass(frozen=True)
class Figures:
    """The outcome of one round for one library. Processor times are in microseconds."""

    tasks_per_second: float
    per_task: float
    per_create: float


Rounds = dict[str, list[Figures]]
"""The figures of each round, by the name of the library."""


def main() -> None:
    """Builds the programs, runs the rounds and prints the table."""
    options = parse_options(__doc__, list(BUILDS), rounds=3)
    folder = options.folder
    for language in options.languages:
        build(language, options)
    if options.build_only:
        return

    divisor = QUICK_DIVISOR if options.quick else 1
    libraries = [
        replace(each, warm_up=each.warm_up // divisor, backlog=each.backlog // divisor)
        for each in LIBRARIES
        if each.language in options.languages
    ]
    rounds: Rounds = {library.name: [] for library in libraries}
    for number in range(options.rounds):
        # Every second round runs backwards, so that a drift of the machine's speed favours no library.
        for library in libraries[:: -1 if number % 2 else 1]:
            with tempfile.TemporaryDirectory(dir=folder) as data, start_server(library, options.codeq, Path(data)) as server:
                figures = measure(library, server, folder / library.language, CREATES // divisor)
            note(f"round {number + 1}, {library.name}: {' | '.join(cells(figures))}")
            rounds[library.name].append(figures)
    print(tables(libraries, rounds))


def measure(library: Library, server: Server, folder: Path, creates: int) -> Figures:
    """Measures the producer, fills the queue, and measures the worker."""
    if library.whole_mode:
        return measure_whole(library, server, folder)
    with start_program(f"{library.command} create", server, folder) as producer:

        def create(count: int) -> None:
            assert producer.stdin and producer.stdout
            print(count, file=producer.stdin, flush=True)
            if not producer.stdout.readline():
                raise Failure(f"the producer of {library.name} has ended")

        create(min(library.warm_up, WARM_UP_CREATES_MAX))
        before = processor_time(producer.pid)
        create(creates)
        per_create = (processor_time(producer.pid) - before) / creates

        # The measurement ends before the last tenth, so that the worker never finds the queue empty.
        reserve = library.backlog // 10
        total = max(library.warm_up + library.backlog + reserve, server.unfinished())
        server.fill(total - server.unfinished(), create)
        if server.unfinished() != total:
            raise Failure(f"{library.name} has {server.unfinished()} tasks instead of {total}")

    with start_program(f"{library.command} work", server, folder) as worker:

        def work_until(left: int, seconds: float) -> tuple[int, float, float]:
            end = time.monotonic() + seconds
            while (found := server.unfinished()) > left and time.monotonic() < end:
                if worker.poll() is not None:
                    raise Failure(f"the worker of {library.name} has ended")
                time.sleep(0.02)
            return found, time.monotonic(), processor_time(worker.pid)

        first, begun, before = work_until(total - library.warm_up, WARM_UP_SECONDS_MAX)
        last, ended, after = work_until(reserve, DRAIN_SECONDS_MAX)
    if first > total - library.warm_up or first == last:
        raise Failure(f"the worker of {library.name} went from {total} to {first} to {last} tasks, which gives no rate")
    return Figures((first - last) / (ended - begun), (after - before) / (first - last), per_create)


def measure_whole(library: Library, server: Server, folder: Path) -> Figures:
    """Measures the time from the first creation to the last result, while the worker runs."""
    with (
        start_program(f"{library.command} work", server, folder) as worker,
        start_program(f"{library.command} {library.whole_mode}", server, folder) as client,
    ):

        def run(count: int) -> tuple[float, float, float]:
            assert client.stdin and client.stdout
            print(count, file=client.stdin, flush=True)
            if not (seconds := client.stdout.readline()):
                raise Failure(f"the producer of {library.name} has ended")
            return float(seconds), processor_time(worker.pid), processor_time(client.pid)

        (_, *before), (seconds, *after) = run(library.warm_up), run(library.backlog)
    return Figures(library.backlog / seconds, *((end - start) / library.backlog for start, end in zip(before, after, strict=True)))


def processor_time(pid: int) -> float:
    """Returns the microseconds that a process and its living descendants have used, in user and kernel mode."""
    # The times in /proc have steps of 10 ms, which is a tenth of what the cheapest producer uses.
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        raise Failure(f"process {pid} has ended")
    children = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # The thread has ended meanwhile.
            children += (thread / "children").read_text().split()
    return time.clock_gettime(clock.value) * 1e6 + sum(processor_time(int(child)) for child in children)


def tables(libraries: list[Library], rounds: Rounds) -> str:
    """Returns the medians of the figures, and the medians of each round's ratios, as Markdown."""
    lines = ["| library | tasks/s | worker CPU per task, µs | CPU per create, µs |", "|---|--:|--:|--:|"]
    for name, figures in rounds.items():
        columns = zip(*(vars(each).values() for each in figures), strict=True)
        lines.append(f"| {name} | {' | '.join(cells(Figures(*map(statistics.median, columns))))} |")

    def ratio(first: str, second: str, figure: Callable[[Figures], float]) -> str:
        ratios = [figure(one) / figure(other) for one, other in zip(rounds[first], rounds[second], strict=True)]
        return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"

    lines += ["", "| ratio: median (range) | tasks/s | CPU per create |", "|---|--:|--:|"]
    for library in libraries:
        for rival in filter(rounds.__contains__, library.rivals):
            speed = ratio(library.name, rival, lambda figures: figures.tasks_per_second)
            cost = ratio(library.name, rival, lambda figures: figures.per_create)
            lines.append(f"| {library.name} ÷ {rival} | {speed} | {cost} |")
    return "\n".join(lines)


def cells(figures: Figures) -> list[str]:
    """Formats the figures for a row of a table."""
    return [f"{figure:,.0f}" for figure in vars(figures).values()]


if __name__ == "__main__":
    run_main(main)

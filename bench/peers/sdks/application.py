"""Measures what one application gets from each SDK, and from another library. ../README.md describes the method.

Each program takes the numbers of producers and of slots, the pause of a producer in milliseconds, and the seconds of the warm-up
and of the measurement. It prints the handled tasks per second, and the median milliseconds from a creation to its handler.
"""

import statistics
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from running import build, note, parse_options, run_main, start_program
from servers import Codeq, Failure, Redis

RELEASE, RELEASE_COMMIT = "0.6.0", "0ccf4c99"
SECONDS = 3
BAR_MAX = 48
"""Length of the longest bar in characters."""


@dataclass(frozen=True, kw_only=True)
class Pair:
    """An application on this SDK, and on its rival."""

    title: str
    rival: str
    command: str
    released_command: str = ""
    """Runs the application on the released SDK. Without it, the rival uses Redis."""
    warm_up: int = 3


PAIRS = {
    "go": Pair(title="Go", rival="asynq", command="./application"),
    "typescript": Pair(title="TypeScript", rival="BullMQ", command="node application.js"),
    "java": Pair(
        title="Java",
        rival=f"SDK {RELEASE}",
        command="java -cp codeq.jar:classes Application",
        released_command="java -cp released.jar:classes Application",
        warm_up=20,
    ),
    "python": Pair(
        title="Python",
        rival=f"SDK {RELEASE}",
        command="venv/bin/python application.py",
        released_command="env PYTHONPATH=sdks/python/src venv/bin/python application.py",
    ),
}

RELEASED_BUILDS = {
    "python": f'git -C "$CHECKOUT" archive {RELEASE_COMMIT} sdks/python | tar -x',
    "java": f"""
        git -C "$CHECKOUT" archive {RELEASE_COMMIT} sdks/java LICENSE | tar -x
        mvn --quiet --file sdks/java -Dmaven.test.skip package
        cp sdks/java/target/codeq-*.jar released.jar
    """,
}

BUSY, CALM = "64 64 0", "1 10 10"
"""The producers, the slots and the pause under load, and without."""


class Figures(NamedTuple):
    """The outcome of a run."""

    tasks_per_second: float
    median_ms: float


Round = tuple[float, float]
"""A figure of this SDK, and of its rival."""


def main() -> None:
    """Builds the programs, runs the rounds, and prints the chart and the table."""
    options = parse_options(__doc__, list(PAIRS), rounds=5)
    rates: dict[Pair, list[Round]] = {}
    waits: dict[Pair, list[Round]] = {}
    for language in options.languages:
        build(language, options, RELEASED_BUILDS.get(language, ""))
    if options.build_only:
        return
    for number in range(options.rounds):
        for language in options.languages:
            pair, folder = PAIRS[language], options.folder / language
            times = "1 1" if options.quick else f"{pair.warm_up} {SECONDS}"
            # Every second round begins with the rival, so that a drift of the machine's speed favours neither.
            sides = (True, False) if number % 2 else (False, True)
            for load in (BUSY,) if pair.released_command else (BUSY, CALM):
                runs = {is_rival: measure(pair, is_rival, f"{load} {times}", options.codeq, folder) for is_rival in sides}
                note(f"round {number + 1}, {pair.title}, load {load}: {runs[False]} against {runs[True]}")
                if load == BUSY:
                    rates.setdefault(pair, []).append((runs[False].tasks_per_second, runs[True].tasks_per_second))
                else:
                    waits.setdefault(pair, []).append((runs[False].median_ms, runs[True].median_ms))
    print(f"{chart(rates)}\n\n{table(rates, waits)}")


def measure(pair: Pair, is_rival: bool, arguments: str, codeq: Path, folder: Path) -> Figures:
    """Runs an application on a new server."""
    with ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder)))
        server = Redis(stack, (), data) if is_rival and not pair.released_command else Codeq(stack, codeq, data)
        command = (is_rival and pair.released_command) or pair.command
        program = stack.enter_context(start_program(f"{command} {arguments}", server, folder))
        assert program.stdout
        if not (line := program.stdout.readline()):
            raise Failure(f"{command} has ended without figures")
        return Figures(*map(float, line.split()))


def medians(rounds: list[Round]) -> Round:
    """Returns the median of each side."""
    return statistics.median(ours for ours, _ in rounds), statistics.median(theirs for _, theirs in rounds)


def chart(rates: dict[Pair, list[Round]]) -> str:
    """Returns a bar for the rate of each side."""
    highest = max(max(medians(rounds)) for rounds in rates.values())

    def bar(title: str, name: str, block: str, rate: float) -> str:
        return f"{title:<11}{name:<10}{block * max(round(BAR_MAX * rate / highest), 1)} {rate:,.0f}"

    groups = []
    for pair, rounds in rates.items():
        ours, theirs = medians(rounds)
        groups.append(f"{bar(pair.title, 'codeq', '█', ours)}\n{bar('', pair.rival, '░', theirs)}")
    return "```text\n" + "\n\n".join(groups) + "\n```"


def table(rates: dict[Pair, list[Round]], waits: dict[Pair, list[Round]]) -> str:
    """Returns the medians of each round's ratios."""

    def ratio(rounds: list[Round]) -> str:
        ratios = [ours / theirs for ours, theirs in rounds]
        return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"

    lines = ["| ratio: median (range) | tasks/s | time to the handler without load | that of codeq |", "|---|--:|--:|--:|"]
    for pair, rounds in rates.items():
        wait = f"{ratio(waits[pair])} | {medians(waits[pair])[0]:.2f} ms" if pair in waits else "– | –"
        lines.append(f"| {pair.title}: codeq ÷ {pair.rival} | {ratio(rounds)} | {wait} |")
    return "\n".join(lines)


if __name__ == "__main__":
    run_main(main)

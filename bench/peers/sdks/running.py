"""What both comparisons share: their options, and how they build and run programs."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from libraries import BUILDS
from servers import Failure, Server

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[2]


def run_main(main: Callable[[], None]) -> None:
    """Runs a comparison, and reports its failure in one line."""
    # As an exception, SIGTERM ends the servers and programs too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (Failure, subprocess.CalledProcessError, FileNotFoundError) as error:
        sys.exit(f"{Path(sys.argv[0]).name}: {error}")


def parse_options(description: str, languages: list[str], *, rounds: int) -> argparse.Namespace:
    """Reads the command line."""
    parser = argparse.ArgumentParser(description=description)
    add = parser.add_argument
    add("languages", nargs="*", metavar="LANGUAGE", help=f"{', '.join(languages)} (default: all)")
    add("--codeq", type=Path, default=CHECKOUT / "target/release/codeq", help="the server (default: target/release/codeq)")
    add("--folder", type=Path, default=CHECKOUT / "target/peers", help="folder for programs and data (default: target/peers)")
    add("--rounds", type=int, help=f"number of rounds (default: {rounds})")
    add("--quick", action="store_true", help="run one short round; Java does not get warm")
    building = parser.add_mutually_exclusive_group()
    building.add_argument("--build-only", action="store_true", help="install and build the programs, and measure nothing")
    building.add_argument("--no-build", action="store_true", help="use the programs of an earlier run")
    options = parser.parse_args()
    options.languages = options.languages or languages
    if unknown := set(options.languages) - set(languages):
        parser.error(f"unknown language {unknown.pop()}; choose from {', '.join(languages)}")
    if options.rounds is not None and options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if not options.build_only and not options.codeq.is_file():
        parser.error(f"{options.codeq} does not exist; run `cargo build --release`, or name the server with --codeq")
    options.rounds = options.rounds or (1 if options.quick else rounds)
    options.folder = options.folder.resolve()
    return options


def build(language: str, options: argparse.Namespace, script: str = "") -> None:
    """Builds the programs of a language in its folder, and then runs `script` there."""
    folder = options.folder / language
    folder.mkdir(parents=True, exist_ok=True)
    if not options.no_build:
        note(f"building {language}")
        environment = {**os.environ, "CHECKOUT": str(CHECKOUT), "PROGRAMS": str(HERE / language)}
        subprocess.run(["bash", "-ec", f"{BUILDS[language]}\n{script}"], cwd=folder, env=environment, stdout=sys.stderr, check=True)


@contextmanager
def start_program(command: str, server: Server, folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Runs a program, and ends it and its children after the block."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CODEQ_")}
    environment |= {**server.environment, "PYTHONPATH": str(CHECKOUT / "sdks/python/src")}
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command.split(), cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def note(text: str) -> None:
    """Reports progress on the standard error."""
    print(text, file=sys.stderr, flush=True)

"""The flags of the commands that start a worker."""

import argparse
from collections.abc import Mapping
from typing import Any

from .settings import Settings

OPTIONS: list[tuple[str, type, str, str]] = [
    ("slots", int, "N", "number of functions that run at once, in threads or in the event loop"),
    ("processes", int, "N", "run functions in this number of processes instead, one function in each"),
    ("lease", float, "SECONDS", "time until another worker gets the tasks of a dead one"),
    ("drain", float, "SECONDS", "time that running tasks have after a signal"),
    ("stop", float, "SECONDS", "time that tasks have after they were asked to stop"),
    ("time_limit", float, "SECONDS", "time after which an attempt fails; with --processes, its process is killed"),
    ("max_memory_mib", int, "MIB", "replace a process after its task if its resident memory has exceeded this"),
    ("max_tasks", int, "N", "replace a process after this number of tasks"),
    ("instance", str, "NAME", "name of the worker at the server (default: HOST:PID)"),
]
"""The fields of `WorkerOptions`, each with its type, the name of its value and its help."""


def add_to(parser: argparse.ArgumentParser) -> None:
    """Adds a flag for each option."""
    for name, kind, value, text in OPTIONS:
        default = getattr(Settings, name)
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=kind, metavar=value, help=f"{text} (default: {default})" if default else text
        )
    text = "fail the attempts that a stop aborts, instead of returning their tasks"
    parser.add_argument("--count-interrupted", action="store_true", default=None, help=text)


def given(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options whose flags the user has passed."""
    names = [name for name, *_ in OPTIONS] + ["count_interrupted"]
    return {name: arguments[name] for name in names if arguments[name] is not None}

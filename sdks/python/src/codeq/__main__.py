"""The command `python -m codeq`: starts a worker."""

import argparse
import importlib
import logging
import sys
from pathlib import Path

from .app import Codeq
from .errors import Error, WorkerFailed
from .worker import django, flags
from .worker.child import LOG_FORMAT


class NotFound(ValueError):
    """The argument does not name an application."""


def main() -> int:
    """Starts a worker and returns the exit status.

    0: stopped by a signal, or drained. 1: the worker cannot run, or the server refused it. 2: invalid arguments.
    """
    parser = argparse.ArgumentParser(prog="python -m codeq", description="Process tasks of codeq.")
    worker = parser.add_subparsers(dest="command", required=True).add_parser(
        "worker",
        help="process tasks until SIGTERM or SIGINT",
        description="Process tasks. After the first SIGTERM or SIGINT, the worker finishes running tasks and claims no more. "
        "After the second one, it returns them.",
    )
    worker.add_argument("app", metavar="MODULE:APP", help="the application, for example shop.tasks:app")
    worker.add_argument("--queues", help="queues to process, separated by commas (default: all of the application)")
    flags.add_to(worker)
    worker.add_argument("--schedule-owner", metavar="NAME", help="declare the schedules as this owner, and delete its other ones")
    worker.add_argument("--log-level", default="info", choices=["debug", "info", "warning", "error"], help="default: info")
    arguments = parser.parse_args()
    logging.basicConfig(level=arguments.log_level.upper(), format=LOG_FORMAT)
    try:
        app = load(arguments.app)
    except NotFound as error:
        worker.error(str(error))
    options = flags.given(vars(arguments)) | {"schedule_owner": arguments.schedule_owner}
    try:
        ready = app.worker(arguments.queues.split(",") if arguments.queues else None, **options)
    except ValueError as error:
        worker.error(str(error))
    try:
        summary = ready.run()
    except (Error, WorkerFailed) as error:
        print(f"error: {error}", file=sys.stderr)  # noqa: T201
        return 1
    logging.getLogger("codeq").info("stopped: %s", summary)
    return 0


def load(name: str) -> Codeq:
    """Imports an application. Raises `NotFound` if there is none with this name, and whatever its module raises."""
    module, _, attribute = name.partition(":")
    if not module:
        raise NotFound(f"{name!r} names no module")
    sys.path.insert(0, str(Path.cwd()))
    django.set_up()
    try:
        found = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if error.name and not f"{module}.".startswith(f"{error.name}."):
            raise
        raise NotFound(f"cannot find the module {module!r}") from error
    app = getattr(found, attribute or "app", None)
    if not isinstance(app, Codeq):
        raise NotFound(f"{module}:{attribute or 'app'} is not a Codeq application")
    return app


if __name__ == "__main__":
    sys.exit(main())

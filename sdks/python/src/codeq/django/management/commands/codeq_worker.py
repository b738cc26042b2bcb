"""The command `manage.py codeq_worker`."""

import logging
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS

from ....errors import Error, WorkerFailed
from ....worker import flags
from ....worker.child import LOG_FORMAT
from ...handler import application, queues_of

log = logging.getLogger("codeq")

LEVELS = (logging.WARNING, logging.INFO, logging.DEBUG, logging.DEBUG)
"""The level of the log for each `--verbosity`."""


class Command(BaseCommand):
    """Runs a worker. Its exit status is that of `python -m codeq worker`."""

    help = (
        "Process the tasks of django.tasks. After the first SIGTERM or SIGINT, the worker finishes running tasks and claims no "
        "more. After the second one, it returns them."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        """Adds the flags."""
        parser.add_argument("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="alias in the setting TASKS (default: default)")
        parser.add_argument("--queues", help="queues to process, separated by commas (default: all of the backend)")
        flags.add_to(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        """Processes tasks until a signal arrives or an operator drains the worker."""
        if not log.hasHandlers():  # The setting LOGGING does not cover the SDK.
            handler = logging.StreamHandler()
            handler.setFormatter(logging.Formatter(LOG_FORMAT))
            log.addHandler(handler)
            log.setLevel(LEVELS[options["verbosity"]])
        try:
            queues = queues_of(options["backend"], options["queues"].split(",") if options["queues"] else None)
            app = application(options["backend"], queues, options["instance"])
            worker = app.worker(queues, **flags.given(options))
        except (ImproperlyConfigured, ValueError) as error:
            raise CommandError(error, returncode=2) from error
        connections.close_all()  # Tasks do not run in this thread, so its connections would stay open unused.
        try:
            log.info("stopped: %s", worker.run())
        except (Error, WorkerFailed) as error:
            raise CommandError(error) from error

"""Treats the database connections of a task as Django treats those of a request."""

import importlib.util
import os
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from ..hooks import Middleware
from ..job import Job


def set_up() -> None:
    """Prepares Django if `DJANGO_SETTINGS_MODULE` is set, so that modules with models can be imported."""
    if "DJANGO_SETTINGS_MODULE" in os.environ and importlib.util.find_spec("django") is not None:
        importlib.import_module("django").setup()


class Django(Middleware):
    """Closes broken and old connections, so that a lost connection fails at most one attempt."""

    def __init__(self) -> None:
        """Imports the parts of Django that it needs."""
        self._db = importlib.import_module("django.db")
        self._sync = importlib.import_module("asgiref.sync")

    @staticmethod
    def if_used() -> Django | None:
        """Returns the middleware if the program has configured Django."""
        conf = sys.modules.get("django.conf")
        return Django() if conf and conf.settings.configured else None

    @contextmanager
    def around_handler(self, job: Job) -> Iterator[None]:
        """Checks the connections of this thread before and after a function."""
        self._db.close_old_connections()
        try:
            yield
        finally:
            self._db.close_old_connections()

    def around(self, function: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[..., Coroutine[Any, Any, Any]]:
        """Gives the queries of a coroutine a thread and connections of their own, as Django does under ASGI."""

        async def run(**arguments: Any) -> Any:
            async with self._sync.ThreadSensitiveContext():
                try:
                    return await function(**arguments)
                finally:
                    await self._sync.sync_to_async(self._db.connections.close_all)()

        return run

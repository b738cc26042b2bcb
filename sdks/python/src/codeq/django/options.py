"""The `OPTIONS` of a backend. Invalid ones raise `ImproperlyConfigured`."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any

from django.core.exceptions import ImproperlyConfigured

from ..app import Codeq
from ..options import NewTask, TaskOptions

CONNECTION = ("ENDPOINTS", "TOKEN", "TOKEN_FILE", "TIMEOUT", "RETRY_FOR", "SSL_CONTEXT", "PROXY")
"""The arguments of `Codeq`, in capitals."""
TASK_OPTIONS = "TASK_OPTIONS"
OF_TASKS = ("max_attempts", "backoff", "attempt_timeout", "expires_in", "ordering_key", "fairness_key", "labels", "webhook")
"""The options that can be the same for all calls of a function, and that Django does not set itself."""


def client(alias: str, options: Mapping[str, Any]) -> Codeq:
    """Returns the client of a backend. Django builds a backend for each thread and ASGI request, and they share the client."""
    if unknown := [name for name in options if name not in (*CONNECTION, TASK_OPTIONS)]:
        raise ImproperlyConfigured(f"unknown option {unknown[0]!r}; the options are {', '.join(CONNECTION)}, {TASK_OPTIONS}")
    given = {name.lower(): options[name] for name in CONNECTION if options.get(name) is not None}
    for name in ("TIMEOUT", "RETRY_FOR"):
        if not isinstance(given.get(name.lower(), 0), (int, float)):
            raise ImproperlyConfigured(f"invalid {name} {options[name]!r}; use a number of seconds")
    try:
        return _client(alias, **{name: tuple(value) if isinstance(value, list) else value for name, value in given.items()})
    except (TypeError, ValueError, AttributeError, OSError) as error:
        raise ImproperlyConfigured(f"invalid options of the connection: {error}") from error


@functools.cache
def _client(alias: str, /, **arguments: Any) -> Codeq:
    return Codeq(**arguments)


def by_pattern(options: Mapping[str, Any]) -> Mapping[str, TaskOptions]:
    """Returns the options of tasks, by the pattern for their paths."""
    patterns = options.get(TASK_OPTIONS, {})
    if not isinstance(patterns, Mapping) or not all(isinstance(each, Mapping) for each in patterns.values()):
        raise ImproperlyConfigured(f'{TASK_OPTIONS} must map patterns to options, such as {{"*": {{"max_attempts": 3}}}}')
    for pattern, chosen in patterns.items():
        if unknown := [name for name in chosen if name not in OF_TASKS]:
            raise ImproperlyConfigured(f"unknown option {unknown[0]!r} for {pattern!r}; the options are {', '.join(OF_TASKS)}")
        try:
            NewTask(pattern, None, **chosen).members()
        except (TypeError, ValueError, AttributeError) as error:
            raise ImproperlyConfigured(f"invalid options for {pattern!r}: {error}") from error
    return patterns


def of_task(path: str, options: Mapping[str, Any]) -> TaskOptions:
    """Returns the options for the task with this path. Later patterns override earlier ones."""
    found: TaskOptions = {}
    for pattern, chosen in by_pattern(options).items():
        if fnmatchcase(path, pattern):
            found |= chosen
    return found

"""The `OPTIONS` of a backend. Invalid ones raise `ImproperlyConfigured`."""

import functools
from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any

from django.core.exceptions import ImproperlyConfigured

from ..app import Codeq
from ..options import TaskOptions
from . import rules


def client(alias: str, options: Mapping[str, Any]) -> Codeq:
    """Returns the client of a backend. Django builds a backend for each thread and ASGI request, and they share the client."""
    _validate(options)
    given = {name.lower(): options[name] for name in rules.OF_CLIENT if options.get(name) is not None}
    try:
        return _client(alias, **{name: tuple(value) if isinstance(value, list) else value for name, value in given.items()})
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"invalid options of the connection: {error}") from error


def worker_client(alias: str, options: Mapping[str, Any]) -> Codeq:
    """Returns the client that claims tasks. It has the middleware and the hooks of `client`."""
    producer = client(alias, options)
    token = {"TOKEN": options.get("WORKER_TOKEN"), "TOKEN_FILE": options.get("WORKER_TOKEN_FILE")}
    if not any(token.values()):
        return producer
    worker = client(alias, {**options, **token})
    worker.middleware, worker.hooks = producer.middleware, producer.hooks
    return worker


@functools.cache
def _client(alias: str, /, **arguments: Any) -> Codeq:
    return Codeq(**arguments)


def by_pattern(options: Mapping[str, Any]) -> Mapping[str, TaskOptions]:
    """Returns the options of tasks, by the pattern for their paths."""
    _validate(options)
    patterns: Mapping[str, TaskOptions] = options.get("TASK_OPTIONS") or {}
    for pattern, chosen in patterns.items():
        rules.validate(chosen, rules.OF_TASKS, f"TASK_OPTIONS[{pattern!r}]: ")
    return patterns


def of_task(path: str, options: Mapping[str, Any]) -> TaskOptions:
    """Returns the options for the task with this path. Later patterns override earlier ones."""
    found: TaskOptions = {}
    for pattern, chosen in by_pattern(options).items():
        if fnmatchcase(path, pattern):
            found |= chosen
    return found


def _validate(options: Mapping[str, Any]) -> None:
    if not isinstance(options, Mapping):
        raise ImproperlyConfigured(f"OPTIONS must be a dictionary, not {type(options).__name__}")
    rules.validate(options, rules.OF_BACKEND)
    for name in ("TOKEN", "WORKER_TOKEN"):
        if options.get(name) and options.get(f"{name}_FILE"):
            raise ImproperlyConfigured(f"set either {name} or {name}_FILE")

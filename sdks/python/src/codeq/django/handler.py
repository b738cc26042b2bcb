"""Runs the tasks of Django in a worker of the SDK, which keeps the leases and looks after the database connections."""

import dataclasses
import functools
import inspect
from collections.abc import Sequence
from typing import Any

from asgiref.sync import async_to_sync
from django.core.exceptions import ImproperlyConfigured
from django.db import reset_queries
from django.tasks import TaskContext, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from ..app import Codeq
from ..causes import stack_of
from ..convert import Mismatch
from ..job import Fail, Interruption, Release, current_job
from ..worker.identity import default_instance
from .backend import CodeqBackend
from .coroutines import until_interrupted
from .discovery import discover
from .options import worker_client
from .payloads import Call
from .results import AnyResult, result_of, update


def backend_of(alias: str) -> CodeqBackend:
    """Returns a backend. Raises `ImproperlyConfigured` if there is none with this alias, or if it has another class."""
    backend = task_backends[alias]
    if not isinstance(backend, CodeqBackend):
        raise ImproperlyConfigured(
            f"the backend {alias!r} is a {type(backend).__name__}; set its BACKEND to codeq.django.CodeqBackend"
        )
    return backend


def queues_of(alias: str, chosen: Sequence[str] | None) -> list[str]:
    """Returns the queues of a worker: `chosen`, or `QUEUES`, or those of the discovered tasks. Raises `ValueError` without one."""
    allowed = backend_of(alias).queues
    if allowed and (unknown := [name for name in chosen or () if name not in allowed]):
        raise ValueError(f"the backend {alias!r} has no queue {unknown[0]!r}; its QUEUES are {', '.join(sorted(allowed))}")
    queues = sorted(set(chosen or allowed or (task.queue_name for task in discover(alias).tasks)))
    if not queues:
        raise ValueError(f"the backend {alias!r} has no QUEUES, and no module `tasks` has a task for it; pass --queues")
    return queues


def application(alias: str, queues: Sequence[str], instance: str | None = None) -> Codeq:
    """Returns the client of a backend's workers, with a handler for each queue.

    `instance` is the worker's name at the server. Default: `HOST:PID` of this process, also in its worker processes.
    """
    instance = instance or default_instance()
    app = worker_client(alias, backend_of(alias).options)
    app._factory = functools.partial(application, alias, queues, instance)
    discover(alias)  # The modules may connect receivers of signals.

    def handle(**_payload: Any) -> dict[str, Any]:
        return _attempt(alias, instance)

    for queue in queues:
        app.tasks.pop(queue, None)
        app.task(queue)(handle)
    return app


def _attempt(alias: str, instance: str) -> dict[str, Any]:
    """Runs the current job, and returns its stored result.

    An unknown task is retried like any other error, because a worker of a newer deployment may know it.
    """
    stored, sender = current_job().task, type(backend_of(alias))
    try:
        call = Call.parse(stored, alias)
    except Mismatch as mismatch:
        raise Fail(f"invalid payload: {mismatch}") from mismatch
    # The answer to a claim does not repeat the instance.
    result, now = result_of(call, dataclasses.replace(stored, instance=instance)), timezone.now()
    update(result, started_at=now, last_attempted_at=now)
    reset_queries()
    task_started.send(sender, task_result=result)
    try:
        value = _value_of(result)
    except BaseException as error:
        is_cancelled = current_job().interruption is Interruption.CANCELLED
        _note_failure(result, error, is_last=is_cancelled or stored.attempts >= stored.max_attempts)
        # Receivers read the exception from `sys.exc_info`. Their own errors must not change the outcome.
        task_finished.send_robust(sender, task_result=result)
        raise
    update(result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
    task_finished.send_robust(sender, task_result=result)
    return {"value": value, "worker": instance}


def _value_of(result: AnyResult) -> Any:
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    call = functools.partial(result.task.func, *context, *result.args, **result.kwargs)
    value = async_to_sync(until_interrupted)(call) if inspect.iscoroutinefunction(result.task.func) else call()
    try:
        return normalize_json(value)
    except (TypeError, ValueError) as error:
        # A retry would repeat the work and fail in the same way.
        raise Fail(f"cannot convert the result to JSON: {error}") from error


def _note_failure(result: AnyResult, error: BaseException, *, is_last: bool) -> None:
    update(result, status=TaskResultStatus.READY)
    if isinstance(error, Release):
        return
    kind = type(error.__cause__ or error) if isinstance(error, Fail) else type(error)
    result.errors.append(TaskError(exception_class_path=f"{kind.__module__}.{kind.__qualname__}", traceback=stack_of(error)))
    if is_last or isinstance(error, Fail):
        update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())

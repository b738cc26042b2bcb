"""The tasks of `test_django.py`."""

import asyncio
import threading
from typing import Any

from django.db import connection
from django.tasks import TaskContext, task

from codeq import Fail, Release, current_job

ORDER: list[object] = []
GATE = threading.Event()


@task
def echo(*args: Any, **kwargs: Any) -> Any:
    ORDER.append(args)
    return args[0] if len(args) == 1 and not kwargs else [args, kwargs]


@task
def enqueue_echo(value: str) -> str:
    current_job().progress(50)
    return echo.using(queue_name=current_job().task.queue).enqueue(value).id


@task(priority=10)
async def own_id() -> str:
    return current_job().id


@task
async def hang() -> None:
    ORDER.append("started")
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        ORDER.append("cancelled")
        raise


@task(takes_context=True, priority=20)
def flaky(context: TaskContext[..., Any], failures: int) -> list[Any]:
    if context.attempt <= failures:
        raise ValueError(f"attempt {context.attempt}")
    return [context.task_result.id, context.attempt, len(context.task_result.errors)]


@task
def give_up() -> None:
    raise Fail("no such order")


@task
def release_once() -> None:
    if not current_job().saved("released"):
        current_job().save("released", True)
        raise Release


@task
def no_json() -> object:
    return object()


@task(queue_name="chores.slow")
def wait_at_gate() -> None:
    GATE.wait()


@task(takes_context=True)
def lose_connection(context: TaskContext[..., Any]) -> int:
    connection.ensure_connection()
    if context.attempt == 1:
        connection.connection.close()
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    return context.attempt


def plain() -> None:
    ORDER.append("plain")


def renamed() -> str:
    return "found"


other_name = task(renamed)

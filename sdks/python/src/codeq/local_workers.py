"""The workers that run in this process. A `LocalServer` waits for them before it advances its clock."""

import asyncio
import time
from collections.abc import Collection
from contextlib import ExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .job import running_job
from .routes.base import path

if TYPE_CHECKING:
    from .app import Codeq

POLL = 0.01
"""Time in seconds between two requests for the numbers of the queues."""
HELD_BACK_AFTER = 0.5
"""Time in seconds after which ready tasks beside a waiting claim count as held back, as by a rate limit or an ordering key."""


@dataclass(frozen=True, eq=False)
class Running:
    """A worker that has started."""

    app: Codeq
    queues: Collection[str]
    loop: asyncio.AbstractEventLoop | None
    """Its event loop, if the application shares that loop."""


_running: set[Running] = set()


def register(app: Codeq, queues: Collection[str], loop: asyncio.AbstractEventLoop | None) -> ExitStack:
    """Notes that a worker runs, from this call until the result is closed."""
    worker, registration = Running(app, queues, loop), ExitStack()
    _running.add(worker)
    registration.callback(_running.discard, worker)
    return registration


def wait_until_idle(client: Codeq, longest: float) -> list[str]:
    """Waits until the workers that use the server of `client` hold no task and can claim none.

    Returns the queues that are still busy after `longest` seconds, or at once if waiting would block their handlers.
    """
    begun = time.monotonic()
    last_active = begun
    while workers := [each for each in _running.copy() if each.app._calls.endpoints == client._calls.endpoints]:
        names = {name for worker in workers for name in worker.queues}
        listed: list[dict[str, Any]] = list(client.queues._list(path("queues"), "queues", dict))
        busy = [each for each in listed if each["command"] in names and (each["inProgress"] or _has_ready(each))]
        now = time.monotonic()
        if any(each["inProgress"] or not each["waiters"] for each in busy):
            last_active = now
        if not busy or now - last_active >= HELD_BACK_AFTER:
            break
        if now - begun >= longest or _blocks(workers):
            return [each["command"] for each in busy]
        time.sleep(POLL)
    return []


def _has_ready(queue: dict[str, Any]) -> bool:
    return bool(queue["ready"]) and not queue["paused"]


def _blocks(workers: list[Running]) -> bool:
    """Whether the caller is a handler, or occupies the event loop of a worker."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        loop = None
    return running_job() is not None or (loop is not None and any(worker.loop is loop for worker in workers))

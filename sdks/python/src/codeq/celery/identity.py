"""How a Celery worker appears in the list of workers."""

import os
import re
from typing import Any

from ..worker.identity import INSTANCE_MAX, default_instance

_workers: dict[int, tuple[str, int]] = {}
"""The name and the concurrency, by process. The processes of a pool do not inherit them."""


def note_worker(sender: str, instance: Any, **_: Any) -> None:
    """Receives the signal `celeryd_after_setup`. The node `w1@x` becomes `w1:x:PID`."""
    name = re.sub("[^A-Za-z0-9._:-]", "-", f"{sender.replace('@', ':')}:{os.getpid()}")
    slots = 1 if instance.pool_cls.__module__.endswith(".solo") else instance.max_concurrency or instance.concurrency
    _workers[os.getpid()] = name[-INSTANCE_MAX:], slots


def slots_of(consumer: Any) -> int:
    """Returns the number of tasks that a worker can run at once now."""
    pool, controller = consumer.pool, consumer.controller
    # A green pool counts only the greenlets that exist.
    size: int = controller.max_concurrency or (pool.limit if pool.is_green else pool.num_processes)
    return size or 1


def is_worker() -> bool:
    """Whether this is the main process of a worker."""
    return os.getpid() in _workers


def name_and_slots(prefetch: int) -> tuple[str, int]:
    """Returns those of the worker. Another consumer has a slot for each message that it prefetches."""
    return _workers.get(os.getpid()) or (default_instance(), prefetch)

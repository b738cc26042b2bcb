"""Creates the tasks that continue a workflow, without waiting for capacity.

A full server refuses such a task last. If it does, the task is *postponed*: it is stored as a value, and a worker creates it when
the server accepts new tasks again. Holding the lease of its predecessor instead would keep the server full for ever.
"""

import itertools
import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from uuid import uuid4

from ..app import Codeq
from ..calls import post
from ..convert import dump
from ..creation import create
from ..errors import NO_CAPACITY, Error, Refused
from ..hooks import Creation
from ..options import NewTask
from .values import Stored, Values, shortened

log = logging.getLogger("codeq")

POSTPONED = "postponed"
"""The key of the set of postponed tasks. Each member has the idempotency key of its task as its name."""
CONFLICT = "idempotency_conflict"

_keys: ContextVar[Iterator[str] | None] = ContextVar("codeq_keys", default=None)
_has_warned: set[str] = set()
"""The queues for which this process has logged a postponement."""


@contextmanager
def once(step: str) -> Iterator[None]:
    """Gives the successors in the block idempotency keys, so that another block with the same `step` creates none."""
    token = _keys.set(shortened(f"{step}/{number}") for number in itertools.count())
    try:
        yield
    finally:
        _keys.reset(token)


def create_successor(client: Codeq, values: Values, task: NewTask, lease: str | None) -> None:
    """Creates or postpones a task. `lease` is that of its predecessor."""
    if keys := _keys.get():
        task.options["key"] = next(keys)
    try:
        client._transport.drive(create(client._calls, Creation([task], {"Codeq-Successor-Of": lease} if lease else {})))
    except Error as error:
        if error.code in NO_CAPACITY:
            _postpone(values, task, error)
        elif not keys or error.code != CONFLICT:  # Two runs can differ in the time or the parent of the same step.
            raise


def _postpone(values: Values, task: NewTask, refusal: Error) -> None:
    key = task.options.get("key") or uuid4().hex
    values.add(POSTPONED, key, 0, dump(task.members() | {"idempotencyKey": key}).decode(), None)
    if task.queue not in _has_warned:
        _has_warned.add(task.queue)
        log.warning("the next tasks of workflows wait outside the queue %s until the server has capacity: %s", task.queue, refusal)


def create_postponed(client: Codeq, values: Values) -> int:
    """Creates the postponed tasks that the server accepts now, the oldest first. Returns their number."""
    count, full = 0, set()
    for page in values.pages(POSTPONED):
        created: list[Stored] = []
        try:
            for stored in page:
                if (queue := json.loads(stored.value or "")["command"]) in full:
                    continue
                refusal = _try_to_create(client, stored)
                if refusal is None:
                    created.append(stored)
                elif refusal.code in ("no_space", "quota_exceeded"):
                    return count + len(created)
                elif refusal.code == "queue_full":
                    full.add(queue)
                elif queue not in _has_warned:
                    _has_warned.add(queue)
                    log.warning("a postponed task waits until the queue %s accepts it: %s", queue, refusal)
        finally:
            values.remove(POSTPONED, created)
        count += len(created)
    return count


def _try_to_create(client: Codeq, stored: Stored) -> Refused | None:
    try:
        client._transport.drive(client._calls.call(post("tasks", str(stored.value).encode(), final_codes=NO_CAPACITY)))
    except Refused as refusal:
        return None if refusal.code == CONFLICT else refusal
    return None

"""Values by key, stored as delayed tasks of one queue that expire as soon as they are due.

An idempotency key that is bound until its task ends finds a value in one request and linearizably, which no list does. A creation
with the mode `untilEnded` returns the task of the key, and one with `replace` overwrites it. So a read of a missing key creates an
empty entry. The next write ends that entry, which wakes the clients that wait for it.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from .. import creation
from ..app import Codeq
from ..errors import Error
from ..options import KeyMode, NewTask
from ..task import Task

EMPTY_LIFETIME = 600.0
"""Time in seconds after which an empty entry expires."""
LIFETIME_MAX = 3649 * 86400.0
"""Lifetime in seconds of values that never expire. It is below the default of the server's `queue.maxDelay`."""
READY_FOR = 0.01
"""Time in seconds between the end of the delay and the expiry. The server refuses an expiry that is not the later one."""
KEY_MAX = 128
"""Length in bytes above which a key is replaced by its digest."""

Value = str | bytes


class Entry(NamedTuple):
    """What a key had when it was read."""

    value: Value | None
    task_id: str


class Entries:
    """The entries in one queue. Lifetimes are in seconds; `None` and 0 stand for `LIFETIME_MAX`."""

    def __init__(self, client: Codeq, queue: str) -> None:
        """`client` needs a producer's token."""
        self._client, self._queue = client, queue

    def read(self, keys: Sequence[str]) -> list[Entry]:
        """Returns the entry of each key."""
        return self._create([self._task(key, None, EMPTY_LIFETIME, "untilEnded") for key in keys])

    def offer(self, key: str, value: Value, lifetime: float | None) -> Entry:
        """Stores `value` unless the key has an entry, even an empty one. Returns the entry that the key has afterwards."""
        return self._create([self._task(key, value, lifetime, "untilEnded")])[0]

    def write(self, key: str, value: Value, lifetime: float | None) -> None:
        """Stores `value`."""
        self._create([self._task(key, value, lifetime, "replace")])

    def delete(self, keys: Sequence[str]) -> None:
        """Replaces the entry of each key with an empty one."""
        self._create([self._task(key, None, EMPTY_LIFETIME, "replace") for key in keys])

    def discard(self, entry: Entry) -> None:
        """Removes `entry`. If another entry has replaced it, that one remains."""
        self._client.cancel(entry.task_id)

    def wait(self, entry: Entry, timeout: float) -> None:
        """Waits until `entry` is replaced or has expired, or for `timeout` seconds."""
        with suppress(TimeoutError):
            self._client.wait(entry.task_id, timeout)

    def _task(self, key: str, value: Value | None, lifetime: float | None, mode: KeyMode) -> NewTask:
        lifetime = min(lifetime or LIFETIME_MAX, LIFETIME_MAX)
        content = {"valueBase64": base64.b64encode(value).decode()} if isinstance(value, bytes) else {"value": value}
        short = key if len(key.encode()) <= KEY_MAX else hashlib.sha256(key.encode()).hexdigest()
        return NewTask(
            self._queue, {"key": key, **content}, key=short, key_mode=mode, delay=lifetime, expires_in=lifetime + READY_FOR
        )

    def _create(self, tasks: list[NewTask]) -> list[Entry]:
        drive, calls = self._client._transport.drive, self._client._calls
        if len(tasks) == 1:
            return [_entry(drive(self._client._create(tasks[0])))]
        return [_entry(each) for each in drive(creation.surrounded([], tasks, partial(creation.create_many, calls)))]


def _entry(task: Task | Error) -> Entry:
    if isinstance(task, Error):
        raise task
    payload = task.payload
    return Entry(base64.b64decode(payload["valueBase64"]) if "valueBase64" in payload else payload["value"], task.id)

"""Finds out which task of a chord's header is the last one to end.

Each chord has a list of records in the entries `KEY.0`, `KEY.1` and so on. A worker appends by offering its record to one place
after the other, so the places have no gaps and each has one owner. The worker whose record completes the list starts the body.
A task that runs twice has two records and counts once.

A frozen chord has the same key each time that it is applied. So `KEY.size` names a round, and `KEY.closed` has the last round that
has ended, with the place at which the records of the next one begin. These two outlive the records, so that a task that ends too
late fails the chord instead of leaving it open.
"""

from __future__ import annotations

import json
import secrets
import time
from typing import Any, NamedTuple, Protocol

from celery.exceptions import ChordError

from .entries import Entries, Value

EXPIRED = "results of the header have expired; raise result_chord_expires"
HINT_EVERY = 2
"""Number of records after which a worker stores where the list ends, so that the others need not try the earlier places."""
ROUND_LIFETIMES = 10
"""How many times longer than the records the entries about a round are kept."""


class Part(NamedTuple):
    """A record. Without `state`, it announces a task that `add_to_chord` has added."""

    task_id: str
    state: str | None = None
    position: int | None = None
    result: Any = None


class Codec(Protocol):
    """The serializer of results."""

    def encode(self, data: Any, /) -> Value:
        """Serializes."""

    def decode(self, payload: Value, /) -> Any:
        """Deserializes."""


class Chord:
    """The records of one chord."""

    def __init__(self, entries: Entries, key: str, lifetime: float | None, codec: Codec) -> None:
        """Its entries have keys that begin with `key`, and expire `lifetime` seconds after they are written."""
        self._entries, self._key, self._lifetime, self._codec = entries, key, lifetime, codec
        self._length = 0
        """The length of the list up to the record that `append` has added."""
        self._round = ""

    def open(self, size: int) -> None:
        """Begins a round with `size` tasks. Celery does this before it sends the last one."""
        self._write("size", ROUND_LIFETIMES, round=secrets.token_hex(8), size=size, opened=time.time())

    def append(self, part: Part) -> None:
        """Appends a record."""
        # The random member tells this record from that of an earlier run of the same task.
        record = self._codec.encode([secrets.token_hex(8), *part])
        place = max(known.get("length", 0) for known in self._read("hint", "closed"))
        while self._entries.offer(f"{self._key}.{place}", record, self._lifetime).value != record:
            place += 1
        self._length = place + 1
        if self._length % HINT_EVERY == 0:
            self._write("hint", 1, length=self._length)

    def parts(self) -> list[Part] | None:
        """Returns the ended tasks in the order of the header, if the round is open and complete with the appended record."""
        opened, closed = self._read("size", "closed")
        places = range(closed.get("length", 0), self._length)
        if not opened or opened["round"] == closed.get("round"):
            return None
        self._round = opened["round"]
        if self._lifetime and time.time() > opened["opened"] + self._lifetime:
            raise ChordError(EXPIRED)
        if len(places) < opened["size"]:
            return None
        records = [entry.value for entry in self._entries.read([f"{self._key}.{place}" for place in places])]
        parts = [Part(*self._codec.decode(record)[1:]) for record in records if record is not None]
        if len(parts) < len(places):
            raise ChordError(EXPIRED)
        # A header can contain one frozen signature twice.
        ended = {(part.task_id, part.position): part for part in parts if part.state}
        added = {part.task_id for part in parts if not part.state}
        if len(ended) < opened["size"] + len(added):
            return None
        # An added task has the position of the task that has added it.
        return sorted(ended.values(), key=lambda part: (part.position is None, part.position or 0, part.task_id in added))

    def close(self) -> None:
        """Ends the round that `parts` has read, so that a repeated task of the header does not start the body again."""
        self._write("closed", ROUND_LIFETIMES, round=self._round, length=self._length)

    def _write(self, name: str, lifetimes: int, **members: object) -> None:
        self._entries.write(f"{self._key}.{name}", json.dumps(members), self._lifetime and self._lifetime * lifetimes)

    def _read(self, *names: str) -> list[dict[str, Any]]:
        return [json.loads(entry.value or "{}") for entry in self._entries.read([f"{self._key}.{name}" for name in names])]

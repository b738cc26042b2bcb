"""Finds out which task of a chord's header is the last one to end.

Each chord has a list of records in the entries `KEY.0`, `KEY.1` and so on. A worker appends by offering its record to one place
after the other, so the places have no gaps and each has one owner. The worker whose record completes the list starts the body.
A task that runs twice has two records and counts once.

A frozen chord has the same key each time that it is applied. So `KEY.size` names a round, and `KEY.closed` has the last round that
has ended, with the place at which the records of the next one begin. These two outlive the records, so that a task that ends too
late fails the chord instead of leaving it open.

The worker that closes a round removes its `KEY.size`. After the first round it also deletes `KEY.hint` and as many records as the
header has tasks. It deletes no others: a slow worker can overwrite `KEY.closed` with an earlier place, but each complete round
ends after these records. `KEY.closed` remains, because a round that begins before it expires and ends afterwards loses records.
"""

from __future__ import annotations

import json
import secrets
import time
from typing import Any, NamedTuple, Protocol

from celery.exceptions import ChordError

from .entries import EMPTY_LIFETIME, Entries, Entry, Value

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
        self._size_entry: Entry | None = None
        """The entry that has opened `_round`."""
        self._is_complete = False
        self._obsolete = 0
        """The number of records, from place 0, that `clean_up` deletes."""

    def open(self, size: int) -> None:
        """Begins a round with `size` tasks. Celery does this before it sends the last one."""
        self._write("size", ROUND_LIFETIMES, round=secrets.token_hex(8), size=size, opened=time.time())

    def append(self, part: Part) -> None:
        """Appends a record."""
        # The random member tells this record from that of an earlier run of the same task.
        record = self._codec.encode([secrets.token_hex(8), *part])
        begun = time.time()
        place = max(known.get("length", 0) for known in self._read("hint", "closed"))
        while self._entries.offer(f"{self._key}.{place}", record, self._lifetime).value != record:
            place += 1
        self._length = place + 1
        # The place of a deleted record is free once its empty entry has expired, and no round reads that place.
        if time.time() - begun > EMPTY_LIFETIME / 2 and place < self._start():
            self.append(part)
            return
        if self._length % HINT_EVERY == 0:
            self._write("hint", 1, length=self._length)

    def parts(self) -> list[Part] | None:
        """Returns the ended tasks in the order of the header, if the round is open and complete with the appended record."""
        entries = self._entries.read([f"{self._key}.size", f"{self._key}.closed"])
        opened, closed = map(_members, entries)
        places = range(closed.get("length", 0), self._length)
        if not opened or opened["round"] == closed.get("round"):
            return None
        self._round, self._size_entry = opened["round"], entries[0]
        if self._lifetime and time.time() > opened["opened"] + self._lifetime:
            raise ChordError(EXPIRED)
        if len(places) < opened["size"]:
            return None
        records = [entry.value for entry in self._entries.read([f"{self._key}.{place}" for place in places])]
        parts = [Part(*self._codec.decode(record)[1:]) for record in records if record is not None]
        if len(parts) < len(places):
            if self._start() > places.start:  # Another worker has closed the round and deleted its records.
                return self.parts()
            raise ChordError(EXPIRED)
        # A header can contain one frozen signature twice.
        ended = {(part.task_id, part.position): part for part in parts if part.state}
        added = {part.task_id for part in parts if not part.state}
        if len(ended) < opened["size"] + len(added):
            return None
        self._is_complete, self._obsolete = True, 0 if places.start else opened["size"]
        # An added task has the position of the task that has added it.
        return sorted(ended.values(), key=lambda part: (part.position is None, part.position or 0, part.task_id in added))

    def close(self) -> bool:
        """Ends the round that `parts` has read, so that a repeated task of the header does not start the body again.

        Returns false and changes nothing if `parts` has failed and another worker has closed the round of the appended record.
        """
        if not self._is_complete and self._start() >= self._length:
            return False
        self._write("closed", ROUND_LIFETIMES, round=self._round, length=self._length)
        return True

    def clean_up(self) -> None:
        """Deletes the values that no worker needs after `close`."""
        if self._size_entry:
            self._entries.discard(self._size_entry)
        # With a short lifetime, the empty entries could outlive `KEY.closed` and block the places of the next round.
        if self._obsolete and not (self._lifetime and self._lifetime < EMPTY_LIFETIME):
            self._entries.delete([f"{self._key}.{name}" for name in ("hint", *range(self._obsolete))])

    def _start(self) -> int:
        """Returns the place at which the records of the next round to end begin."""
        return int(self._read("closed")[0].get("length", 0))

    def _write(self, name: str, lifetimes: int, **members: object) -> None:
        self._entries.write(f"{self._key}.{name}", json.dumps(members), self._lifetime and self._lifetime * lifetimes)

    def _read(self, *names: str) -> list[dict[str, Any]]:
        return [_members(entry) for entry in self._entries.read([f"{self._key}.{name}" for name in names])]


def _members(entry: Entry) -> dict[str, Any]:
    return dict(json.loads(entry.value or "{}"))

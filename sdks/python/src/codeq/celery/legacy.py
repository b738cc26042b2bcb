"""Reads the results and chords of version 0.4, which are delayed tasks with their keys as idempotency keys."""

import base64
import itertools
import json
import math
import time

from ..app import Codeq
from ..errors import Refused
from ..routes.base import path
from ..task import Task
from .chords import COMPLETE, Chord, Part
from .values import Value, shortened

CHECK_EVERY = 60.0
"""Time in seconds between two checks whether the queue has any such task."""


class Legacy:
    """The values in one queue."""

    def __init__(self, client: Codeq, queue: str) -> None:
        """`client` needs a producer's token."""
        self._client, self._queue = client, queue
        self._has_any, self._next_check = False, -math.inf

    def read(self, key: str) -> Value | None:
        """Returns the value of a key."""
        payload = task.payload if (task := self._find(key)) else {}
        return base64.b64decode(payload["valueBase64"]) if "valueBase64" in payload else payload.get("value")

    def delete(self, key: str) -> None:
        """Deletes the value of a key."""
        if task := self._find(key):
            try:
                self._client.cancel(task.id)
            except Refused:
                if self._find(key):
                    raise

    def move(self, chord: Chord) -> bool:
        """Moves the records and the size of a running chord into its set. Returns whether that has completed the chord."""
        if not (size := self.read(f"{chord.key}.size")):
            return False
        opened, closed = json.loads(size), json.loads(self.read(f"{chord.key}.closed") or "{}")
        if opened["round"] == closed.get("round"):
            return False
        places = itertools.count(closed.get("length", 0))
        while record := self.read(f"{chord.key}.{next(places)}"):
            chord.add(Part(*chord.codec.decode(record)[1:]))
        # Several workers can do this at once.
        added = chord.open(opened["size"])
        self.delete(f"{chord.key}.size")
        return added.is_new and added.sum == COMPLETE

    def _find(self, key: str) -> Task | None:
        if time.monotonic() >= self._next_check:
            self._has_any, self._next_check = self._check(), time.monotonic() + CHECK_EVERY
        if not self._has_any:
            return None
        # A current list can take half a second. This one is at least as new as that of the check.
        query: dict[str, object] = {"command": self._queue, "state": "DELAYED", "idempotencyKey": shortened(key)}
        tasks = (self._client.get(task.id) for task in self._client._list(path("tasks"), "tasks", Task.parse, query))
        return next((task for task in tasks if task.state == "DELAYED"), None)

    def _check(self) -> bool:
        try:
            return self._client.queues.get(self._queue).delayed > 0 and any(self._client.find(queue=self._queue, state="DELAYED"))
        except Refused as refusal:
            if refusal.problem.status != 404:
                raise
            return False

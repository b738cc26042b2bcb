"""The stream of the changes of tasks and queues, which the server sends as server-sent events."""

from __future__ import annotations

import json
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..calls import Answer, Flow, Pause, Read, Request, Stream, pause_after_loss
from .base import path, with_query

if TYPE_CHECKING:
    from ..app import Codeq

SILENCE_MAX = 45.0
"""Time in seconds after which a silent stream counts as broken. The server sends a comment every 15 s."""
STABLE_AFTER = 1.0
"""Time in seconds after which a connection counts as a success. Shorter ones lead to growing pauses."""


@dataclass(frozen=True)
class Change:
    """An event of the server."""

    id: str
    """The value of `after` for the following events."""
    type: str
    """For example `task.dead` or `queue.paused`. `gap` says that events are missing here."""
    queue: str | None
    task_id: str | None
    data: dict[str, Any]
    """All members of the event, under the names of the server."""


class Changes:
    """An endless stream for `for` and `async for`. After a broken connection, it resumes at any server."""

    def __init__(self, app: Codeq, queues: Sequence[str], types: Sequence[str], after: str | None) -> None:
        """Connects when the loop begins."""
        self._app = app
        self._query = {"command": queues, "type": types}
        self._after = after
        self._stream: Stream | None = None
        self._rest = b""
        self._opened_at = 0.0
        self._losses = 0
        """Number of connections that have ended since the last stable one began."""

    def __iter__(self) -> Iterator[Change]:
        with closing(self):
            while True:
                yield from self._app._transport.drive(self._next())

    async def __aiter__(self) -> AsyncIterator[Change]:
        with closing(self):
            while True:
                for change in await self._app._transport.adrive(self._next()):
                    yield change

    def close(self) -> None:
        """Closes the connection."""
        if self._stream:
            self._stream.close()
        self._stream, self._rest = None, b""

    def _next(self) -> Flow[list[Change]]:
        if self._stream is None:
            route = with_query(path("events"), {**self._query, "after": self._after})
            answer = yield from self._app._calls.call(Request("GET", route, is_stream=True))
            self._stream, self._opened_at = answer.stream, time.monotonic()
            return self._parse(answer.body)
        reply = yield Read(self._stream, SILENCE_MAX)
        if isinstance(reply, Answer):
            return self._parse(reply.body)
        self.close()
        self._losses = 1 if time.monotonic() - self._opened_at >= STABLE_AFTER else self._losses + 1
        if rest := pause_after_loss(self._losses, len(self._app._calls.endpoints)):
            yield Pause(rest)
        return []

    def _parse(self, received: bytes) -> list[Change]:
        *blocks, self._rest = (self._rest + received).split(b"\n\n")
        changes = []
        for block in blocks:
            fields = {name: value.strip() for name, _, value in (line.partition(":") for line in block.decode().split("\n"))}
            self._after = fields.get("id", self._after)
            if "data" in fields:
                data = json.loads(fields["data"])
                changes.append(Change(self._after or "", fields.get("event", ""), data.get("command"), data.get("taskId"), data))
        return changes

"""Groups the attempts that begin in the same iteration of an event loop."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial

from ..calls import Answer, Attempt, Missed
from ..http.waiting import resolve
from .group import LOST, Capacity, Group, Member, Reply, destination

Send = Callable[[Attempt], Awaitable[Answer | Missed]]


class Loops:
    """The groups of all event loops. An asyncio task sends each group, so the cancellation of a caller affects no other."""

    def __init__(self, capacity: Capacity) -> None:
        """Has no group yet."""
        self._capacity = capacity
        self._open: dict[Hashable, Group] = {}
        self._senders: dict[Group, asyncio.Task[Reply]] = {}

    async def share(self, attempt: Attempt, send: Send) -> Answer | Missed:
        """Returns the reply to an attempt. The first member of a group closes it in the next iteration of the loop."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Reply] = loop.create_future()
        member, key = Member(attempt, partial(resolve, future), future.cancelled), (loop, destination(attempt))
        group = self._open.get(key) or self._open.setdefault(key, Group(self._capacity))
        if group.add(member):
            del self._open[key]
        try:
            if group.members[0] is member:
                try:
                    await asyncio.sleep(0)
                finally:
                    self._close(key, group, send)
            reply = await future
        except asyncio.CancelledError:
            future.cancel()
            if group in self._senders and all(each.has_left() for each in group.members):
                self._senders[group].cancel()
            raise
        return reply or await send(member.alone())

    def _close(self, key: Hashable, group: Group, send: Send) -> None:
        if self._open.get(key) is group:
            del self._open[key]
        if len(group.members) == 1:
            group.end(None)
        else:
            sender = self._senders[group] = asyncio.create_task(_send(group, send))
            sender.add_done_callback(partial(self._on_sent, group))

    def _on_sent(self, group: Group, sender: asyncio.Task[Reply]) -> None:
        del self._senders[group]
        group.end(LOST if sender.cancelled() or sender.exception() else sender.result())


async def _send(group: Group, send: Send) -> Reply:
    attempt = group.begin()
    try:
        return await send(attempt) if attempt else None
    except ValueError:  # A header is invalid. Each call raises this error itself.
        return None

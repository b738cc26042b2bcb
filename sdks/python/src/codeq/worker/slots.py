"""The free slots of a worker."""

import asyncio

from ..http.waiting import resolve

GATHER = 0.001
"""Time in seconds for which a claim waits for more slots. Short functions end together, and one claim then fills all."""


class Slots:
    """Counts the slots that neither a function nor a claim occupies."""

    def __init__(self) -> None:
        """There are none until the runner gives them."""
        self._free = 0
        self._is_closed = False
        self._waiting: dict[asyncio.Future[None], int] = {}

    async def take(self, most: int) -> int:
        """Waits for a free slot and takes up to `most`. Returns 0 after `close`."""
        while not self._is_closed:
            if not self._free:
                await self._wait_for(1, None)
                continue
            if self._free < most:
                await self._wait_for(most, GATHER)
            if count := min(self._free, most):
                self._free -= count
                return 0 if self._is_closed else count
        return 0

    async def _wait_for(self, count: int, timeout: float | None) -> None:
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()
        self._waiting[woken] = count
        timer = loop.call_later(timeout, resolve, woken, None) if timeout else None
        try:
            await woken
        finally:
            del self._waiting[woken]
            if timer:
                timer.cancel()

    def give(self, count: int = 1) -> None:
        """Frees slots."""
        self._free += count
        for woken, wanted in self._waiting.items():
            if self._free >= wanted or self._is_closed:
                resolve(woken, None)

    def close(self) -> None:
        """Ends all waits."""
        self._is_closed = True
        self.give(0)

"""The HTTP transport that lets attempts share a request."""

import ssl

from ..calls import Answer, Attempt, Missed
from ..http import Http, Tokens
from .group import Capacity
from .loops import Loops
from .threads import Threads


class SharingHttp(Http):
    """Merges the shareable attempts of threads, and those of each event loop."""

    def __init__(self, tokens: Tokens, context: ssl.SSLContext | None, proxy: str | None) -> None:
        """The parameters are those of `Http`."""
        super().__init__(tokens, context, proxy)
        self._capacity = Capacity()
        self._threads = Threads(self._capacity)
        self._loops = Loops(self._capacity)

    def _send(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request, or its task as part of another request, and waits for the answer."""
        send = super()._send
        return self._threads.share(attempt, send) if self._capacity.admits(attempt.request) else send(attempt)

    async def _asend(self, attempt: Attempt) -> Answer | Missed:
        """The asyncio version of `_send`."""
        send = super()._asend
        return await (self._loops.share(attempt, send) if self._capacity.admits(attempt.request) else send(attempt))

"""HTTP/1.1 on non-blocking sockets, with the parser of `httptools`.

A connection belongs to no thread and no event loop, so all of them share one pool and an ended loop leaves nothing
behind. For a create, `http.client` takes about twice the processor time, urllib3 four times and httpx six times.

Reading order: `client` (the transport), `connection`, `waiting`, `tokens`.
"""

from .client import Http
from .tokens import Tokens

__all__ = ["Http", "Tokens"]

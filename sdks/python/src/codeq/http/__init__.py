"""HTTP/1.1 on non-blocking sockets, with the parser of `httptools`.

A connection belongs to no thread and no event loop, so all of them share one pool and an ended loop leaves nothing
behind. The general-purpose clients take 5 to 20 times the processor time for a request.

Reading order: `client` (the transport), `connection`, `waiting`, `tokens`.
"""

from .client import Http
from .tokens import Tokens

__all__ = ["Http", "Tokens"]

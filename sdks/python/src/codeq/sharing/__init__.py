"""Concurrent creations of single tasks share a request.

Only the first attempt of a call is shared, and each call receives the answer that a request of its own would have had. So its
middleware, its idempotency key, its time limit and its retries do not depend on the other calls.

Reading order: `transport`, `group` (the request and its answer), `threads` and `loops` (which calls form a group).
"""

from .transport import SharingHttp

__all__ = ["SharingHttp"]

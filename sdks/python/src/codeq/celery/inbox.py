"""Passes claimed messages from the threads that claim them to the thread that drains a connection."""

import math
import socket
import time
from collections import deque
from collections.abc import Callable

from ..http.waiting import POLL_MAX, is_ready
from .threads import new_lock


class Inbox[T]:
    """A queue with a socket that is readable exactly while it has items, so that kombu's event loop can wait for it."""

    def __init__(self) -> None:
        """Starts empty."""
        self.socket, self._writer = socket.socketpair()
        self._items: deque[T] = deque()
        self._lock = new_lock()

    def put(self, items: list[T]) -> None:
        """Appends items."""
        with self._lock:
            if items and not self._items and self._writer.fileno() >= 0:
                self._writer.send(b".")
            self._items += items

    def take(self, timeout: float | None) -> T | None:
        """Returns the oldest item, or `None` after `timeout` seconds. Other greenlets run meanwhile."""
        until = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            with self._lock:
                if len(self._items) == 1:
                    self.socket.recv(1)
                if self._items:
                    return self._items.popleft()
            if (left := until - time.monotonic()) <= 0:
                return None
            is_ready(self.socket, False, min(left, POLL_MAX))

    def remove(self, is_unwanted: Callable[[T], bool]) -> list[T]:
        """Removes and returns the items for which `is_unwanted` is true."""
        with self._lock:
            removed = [item for item in self._items if is_unwanted(item)]
            self._items = deque(item for item in self._items if not is_unwanted(item))
            if removed and not self._items:
                self.socket.recv(1)
            return removed

    def close(self) -> None:
        """Closes the sockets."""
        with self._lock:
            self._writer.close()
        self.socket.close()

"""Passes claimed messages from the threads that claim them to the thread that drains a connection."""

from __future__ import annotations

import socket
import threading
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class Inbox(Generic[T]):
    """A queue with a socket that is readable exactly while it has items, so that kombu's event loop can wait for it."""

    def __init__(self) -> None:
        """Starts empty."""
        self.socket, self._writer = socket.socketpair()
        self._items: deque[T] = deque()
        self._filled = threading.Condition()

    def put(self, items: list[T]) -> None:
        """Appends items."""
        with self._filled:
            if items and not self._items:
                self._writer.send(b".")
            self._items += items
            self._filled.notify_all()

    def take(self, timeout: float | None) -> T | None:
        """Returns the oldest item, or `None` after `timeout` seconds."""
        with self._filled:
            if not self._filled.wait_for(lambda: self._items, timeout):
                return None
            if len(self._items) == 1:
                self.socket.recv(1)
            return self._items.popleft()

    def remove(self, is_unwanted: Callable[[T], bool]) -> list[T]:
        """Removes and returns the items for which `is_unwanted` is true."""
        with self._filled:
            removed = [item for item in self._items if is_unwanted(item)]
            self._items = deque(item for item in self._items if not is_unwanted(item))
            if removed and not self._items:
                self.socket.recv(1)
            return removed

    def close(self) -> None:
        """Closes the sockets."""
        self.socket.close()
        self._writer.close()

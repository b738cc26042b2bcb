"""Groups the attempts of threads that arrive while earlier requests are in flight. The threads may be greenlets."""

import os
import threading
import time
from collections.abc import Callable, Hashable
from types import BuiltinFunctionType

from ..calls import Answer, Attempt, Missed
from .group import LOST, Capacity, Group, Member, Reply, destination

Send = Callable[[Attempt], Answer | Missed]

REQUESTS_MAX = 2
"""While this number of requests is in flight to a destination, additional attempts form a group."""
GATHER_MAX = 0.01
"""Longest time in seconds for which a group waits for an earlier request, which may be slow."""
SENDER_MARGIN = 1.0
"""Time in seconds after its limit for which a member still waits, so that the sender can report the reason."""


class Threads:
    """Finds the threads that can wait for each other."""

    def __init__(self, capacity: Capacity) -> None:
        """Has no group yet."""
        self._capacity = capacity
        self._process = _Lane(capacity)
        self._of_greenlets: dict[int, _Lane] = {}

    def share(self, attempt: Attempt, send: Send) -> Answer | Missed:
        """Returns the reply to an attempt."""
        lane, thread = self._lane(), threading.get_ident()
        if thread in lane.callers:
            # A signal handler, or a greenlet without patched threads, would block the call for which it waits.
            return send(attempt)
        try:
            lane.callers.add(thread)
            return lane.share(attempt, send)
        finally:
            lane.callers.discard(thread)
            if self._of_greenlets and not lane.callers:
                self._of_greenlets.pop(threading.get_native_id(), None)

    def _lane(self) -> _Lane:
        # A forked process begins with an empty lane. No lock: it could be held during a fork.
        if self._process.pid != os.getpid():
            self._of_greenlets, self._process = {}, _Lane(self._capacity)
        if isinstance(threading.get_ident, BuiltinFunctionType):
            return self._process
        # The locks of gevent and eventlet work only between the greenlets of one thread of the operating system.
        native = threading.get_native_id()
        return self._of_greenlets.get(native) or self._of_greenlets.setdefault(native, _Lane(self._capacity))


class _Waiter:
    """Passes one reply to a waiting thread."""

    def __init__(self) -> None:
        self._reply: Reply = LOST
        self._pending = threading.Lock()
        self._pending.acquire()
        self.has_left = False

    def deliver(self, reply: Reply) -> None:
        self._reply = reply
        self._pending.release()

    def wait(self, until: float) -> Reply:
        self._pending.acquire(timeout=min(max(until - time.monotonic(), 0), threading.TIMEOUT_MAX))
        return self._reply


class _Gathering(Group):
    """A group that waits for its turn."""

    def __init__(self, capacity: Capacity) -> None:
        super().__init__(capacity)
        self.due = threading.Event()
        self.is_closed = False


class _Lane:
    """The requests and groups of threads. A new thread sends each group, so the interruption of a caller affects no other."""

    def __init__(self, capacity: Capacity) -> None:
        self._capacity = capacity
        self.pid = os.getpid()
        self.callers: set[int] = set()
        self._lock = threading.Lock()
        """Guards the next two fields. Its holder waits for nothing."""
        self._in_flight: dict[Hashable, int] = {}
        self._open: dict[Hashable, _Gathering] = {}

    def share(self, attempt: Attempt, send: Send) -> Answer | Missed:
        key, waiter = destination(attempt), _Waiter()
        member = Member(attempt, waiter.deliver, lambda: waiter.has_left)
        is_alone, opened = False, None
        # A signal handler can raise an exception at any point, so one block covers all steps.
        try:
            with self._lock:
                group = self._open.get(key)
                if group is None and self._in_flight.get(key, 0) < REQUESTS_MAX:
                    self._begin(key)
                    is_alone = True
                else:
                    if group is None:
                        group = opened = self._open[key] = _Gathering(self._capacity)
                    if group.add(member):
                        del self._open[key]
                        group.due.set()
            if is_alone:
                return send(attempt)
            if opened:
                opened.due.wait(GATHER_MAX)
                self._close(key, opened, send)
            reply = waiter.wait(member.until + SENDER_MARGIN)
        finally:
            waiter.has_left = True
            if is_alone:
                self._end(key)
            elif opened and not opened.is_closed:
                self._close(key, opened, send)
        return reply or send(member.alone())

    def _close(self, key: Hashable, group: _Gathering, send: Send) -> None:
        with self._lock:
            if self._open.get(key) is group:
                del self._open[key]
            group.is_closed = True
            # A forked process also has the greenlets of its parent.
            if len(group.members) < 2 or self.pid != os.getpid():
                group.end(None)
                return
            self._begin(key)
        try:
            threading.Thread(target=self._send, args=[key, group, send], name="codeq-create", daemon=True).start()
        except RuntimeError:  # The process is ending, or has reached its limit of threads.
            self._end(key)
            group.end(None)

    def _send(self, key: Hashable, group: Group, send: Send) -> None:
        reply: Reply = LOST
        try:
            attempt = group.begin()
            reply = send(attempt) if attempt else None
        except ValueError:  # A header is invalid. Each call raises this error itself.
            reply = None
        finally:
            self._end(key)
            group.end(reply)

    def _begin(self, key: Hashable) -> None:
        """Counts a request. The caller holds the lock."""
        self._in_flight[key] = self._in_flight.get(key, 0) + 1

    def _end(self, key: Hashable) -> None:
        with self._lock:
            if count := self._in_flight.pop(key) - 1:
                self._in_flight[key] = count
            if count < REQUESTS_MAX and (group := self._open.get(key)):
                group.due.set()

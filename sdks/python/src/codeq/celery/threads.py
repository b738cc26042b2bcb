"""Threads of the operating system, also after gevent or eventlet has replaced those of `threading` with greenlets.

A greenlet stands still while a task computes, and its event loop would be visible to the tasks. The replaced locks do not work
between real threads, so such a thread shares only the locks of this module, and sockets.
"""

import _thread
import asyncio
import logging
import selectors
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

log = logging.getLogger("codeq")

_beside_greenlets: set[int] = set()
"""The threads of `start` in a process with greenlets."""
_records: deque[logging.LogRecord] = deque()
"""What they have logged since the last `flush_log`."""


def _original(name: str) -> Any:
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched("thread"):
        return getattr(eventlet.original("_thread"), name)
    if gevent := sys.modules.get("gevent.monkey"):
        return gevent.get_original("_thread", name)
    return getattr(_thread, name)


def has_greenlets() -> bool:
    """Whether the threads of `threading` are greenlets."""
    return _original("start_new_thread") is not _thread.start_new_thread


def new_lock() -> _thread.LockType:
    """Returns a lock that blocks all greenlets of a thread. Its holder must not wait for anything."""
    lock: _thread.LockType = _original("allocate_lock")()
    return lock


def start(run: Callable[[], object]) -> Callable[[float], None]:
    """Starts a thread that does not delay the end of the process. Returns a function that joins it, with a time limit.

    Join it before the process exits: the interpreter can crash when it ends a thread that is inside a greenlet.
    """
    if not has_greenlets():
        plain = threading.Thread(target=run, name="codeq-celery", daemon=True)
        plain.start()
        return plain.join
    running = new_lock()
    running.acquire()

    def run_beside_greenlets() -> None:
        _beside_greenlets.add(thread := _original("get_ident")())
        try:
            run()
        finally:
            _beside_greenlets.remove(thread)
            running.release()

    def join(seconds: float) -> None:
        """Blocks all greenlets of the caller, so the thread must be about to end."""
        if running.acquire(timeout=seconds):
            running.release()

    log.addFilter(_may_log)
    _original("start_new_thread")(run_beside_greenlets, ())
    return join


def _may_log(record: logging.LogRecord) -> bool:
    if _original("get_ident")() not in _beside_greenlets:
        return True
    _records.append(record)
    return False


def flush_log() -> None:
    """Passes the records of the threads beside greenlets to the handlers, whose locks those threads must not take."""
    while _records:
        log.handle(_records.popleft())


class Loop(asyncio.SelectorEventLoop):
    """An event loop for such a thread."""

    def __init__(self) -> None:
        """A forked process would share an epoll instance, and its cleanup would remove the sockets of this process from it."""
        # The `poll` of gevent works only in the thread that has created it.
        can_poll = hasattr(selectors, "PollSelector") and not has_greenlets()
        super().__init__(selectors.PollSelector() if can_poll else selectors.SelectSelector())

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Resolves a name or gets a token. The main thread would join the greenlets of a pool at its end, and hang."""
        outcome = self.create_future()

        def settle(setter: Callable[[Any], None], value: object) -> None:
            if not outcome.cancelled():
                setter(value)

        def run() -> None:
            try:
                end = partial(settle, outcome.set_result, func(*args))
            except Exception as error:
                end = partial(settle, outcome.set_exception, error)
            # `asyncio.wrap_future` would not wake the loop, because a greenlet runs in the loop's own thread.
            with suppress(RuntimeError):  # The loop has closed.
                self.call_soon_threadsafe(end)

        threading.Thread(target=run, daemon=True).start()
        return outcome

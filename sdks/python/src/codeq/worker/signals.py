"""Handles SIGINT and SIGTERM in this process, but not in processes that a function forks."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

NUMBERS = (signal.SIGINT, signal.SIGTERM)

_previous: dict[signal.Signals, Any] = {}
"""The handlers from before `handled`."""
_forking = threading.local()


@contextmanager
def handled(handler: Callable[[], object]) -> Iterator[None]:
    """Calls `handler` for both signals during the block. Does nothing outside of the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    for number in NUMBERS:
        _previous[number] = signal.signal(number, lambda *_: handler())
    try:
        yield
    finally:
        _restore()


def _restore() -> None:
    while _previous:
        number, handler = _previous.popitem()
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _before_fork() -> None:
    # A signal that reached the child before it has restored the handlers would be lost.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, NUMBERS) if _previous else None


def _after_fork() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    _restore()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)

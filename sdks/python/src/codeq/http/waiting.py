"""Waits for sockets and name servers: blocking, or with asyncio.

Code that uses sockets is a generator of *steps*, so that it exists once for both ways.
"""

import asyncio
import select
import socket
import time
from collections.abc import Generator
from contextlib import closing
from typing import Any, NamedTuple

POLL_MAX = 3600.0
"""Longest single wait in seconds. The system call does not accept an infinite time."""


class Ready(NamedTuple):
    """Wait until a socket can be read or written. Raises `TimeoutError` at `until`, a time of the monotonic clock."""

    socket: socket.socket
    for_writing: bool
    until: float


class Resolve(NamedTuple):
    """Look up the addresses of a host. The outcome is that of `socket.getaddrinfo`."""

    host: str
    port: int
    until: float


type Steps[T] = Generator[Ready | Resolve, Any, T]


def is_ready(connected: socket.socket, for_writing: bool, seconds: float) -> bool:
    """Waits up to `seconds` until a socket can be read or written, or has failed."""
    if not hasattr(select, "poll"):
        reading, writing = ([], [connected]) if for_writing else ([connected], [])
        return any(select.select(reading, writing, [connected], seconds))
    poll = select.poll()
    poll.register(connected, select.POLLOUT if for_writing else select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def run[T](steps: Steps[T]) -> T:
    """Runs steps to their end, blocking."""
    with closing(steps):
        try:
            step = next(steps)
            while True:
                try:
                    outcome = _perform(step)
                except OSError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            result: T = end.value
            return result


async def arun[T](steps: Steps[T]) -> T:
    """Runs steps to their end, with asyncio."""
    with closing(steps):
        try:
            step = next(steps)
            while True:
                try:
                    outcome = await (_aready(step) if isinstance(step, Ready) else _aresolve(step))
                except OSError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            result: T = end.value
            return result


def _left(until: float) -> float:
    return min(max(until - time.monotonic(), 0), POLL_MAX)


def _perform(step: Ready | Resolve) -> Any:
    if isinstance(step, Resolve):
        return socket.getaddrinfo(step.host, step.port, type=socket.SOCK_STREAM)
    while not is_ready(step.socket, step.for_writing, _left(step.until)):
        if time.monotonic() >= step.until:
            raise TimeoutError("timed out")
    return None


async def _aresolve(step: Resolve) -> Any:
    lookup = asyncio.get_running_loop().getaddrinfo(step.host, step.port, type=socket.SOCK_STREAM)
    try:
        return await asyncio.wait_for(lookup, _left(step.until))
    except TimeoutError:
        raise TimeoutError("the name server does not answer") from None


async def _aready(step: Ready) -> Any:
    loop = asyncio.get_running_loop()
    add, remove = (loop.add_writer, loop.remove_writer) if step.for_writing else (loop.add_reader, loop.remove_reader)
    ready: asyncio.Future[bool] = loop.create_future()
    descriptor = step.socket.fileno()
    try:
        add(descriptor, resolve, ready, True)
    except NotImplementedError:  # The default loop of Windows cannot watch sockets.
        return await asyncio.to_thread(_perform, step)
    timer = loop.call_later(step.until - time.monotonic(), resolve, ready, False)
    try:
        if not await ready:
            raise TimeoutError("timed out")
    finally:
        timer.cancel()
        remove(descriptor)


def resolve[T](future: asyncio.Future[T], value: T) -> None:
    """Sets the result of a future unless it is done."""
    if not future.done():
        future.set_result(value)

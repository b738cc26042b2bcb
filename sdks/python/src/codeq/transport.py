"""Drives the flows of `calls` over HTTP: blocking, or with asyncio."""

from __future__ import annotations

import asyncio
import os
import ssl
import time
from abc import ABC, abstractmethod
from contextlib import closing
from typing import TypeVar
from weakref import WeakKeyDictionary

import httpx

from .calls import Answer, Attempt, Flow, Missed, Pause

T = TypeVar("T")

CONNECT_TIMEOUT = 3.0
"""Time limit in seconds for opening a connection."""
LIMITS = httpx.Limits(max_connections=256, max_keepalive_connections=256, keepalive_expiry=60)
"""Servers close connections that are idle for two minutes. The client closes them earlier."""


class Transport(ABC):
    """Sends requests and returns answers."""

    @abstractmethod
    def send(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer."""

    @abstractmethod
    async def asend(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer, with asyncio."""

    def drive(self, flow: Flow[T]) -> T:
        """Runs a flow to its end. If the caller is interrupted, the flow is closed at once."""
        reply: Answer | Missed | None = None
        with closing(flow):
            while True:
                try:
                    step = flow.send(reply)
                except StopIteration as end:
                    result: T = end.value
                    return result
                if isinstance(step, Pause):
                    reply = None
                    self.pause(step)
                else:
                    reply = self.send(step)

    async def adrive(self, flow: Flow[T]) -> T:
        """Runs a flow to its end, with asyncio. If the caller is cancelled, the flow is closed at once."""
        reply: Answer | Missed | None = None
        with closing(flow):
            while True:
                try:
                    step = flow.send(reply)
                except StopIteration as end:
                    result: T = end.value
                    return result
                if isinstance(step, Pause):
                    reply = None
                    await asyncio.sleep(step.seconds)
                else:
                    reply = await self.asend(step)

    def pause(self, step: Pause) -> None:
        """Waits before the next attempt."""
        time.sleep(step.seconds)

    def close(self) -> None:  # noqa: B027 - not every transport has connections
        """Closes the connections of blocking calls."""

    async def aclose(self) -> None:  # noqa: B027
        """Closes the connections of this event loop."""


class Http(Transport):
    """Sends requests over HTTP and reuses connections.

    Threads share one client. Each event loop and each forked process gets its own, because connections cannot move between them.
    """

    def __init__(self, token: str | None, context: ssl.SSLContext) -> None:
        """`context` applies to https endpoints."""
        # A server that is set up for codeQ's clients sends payloads as JSON text to the others.
        self._headers = {"Content-Type": "application/json", "Codeq-Payload": "json", "User-Agent": "codeq-python"}
        if token:
            if not token.isascii() or not token.isprintable():
                raise ValueError("the token contains characters that are not allowed in a header")
            self._headers["Authorization"] = f"Bearer {token}"
        self._context = context
        self._process = os.getpid()
        self._client: httpx.Client | None = None
        self._clients: WeakKeyDictionary[asyncio.AbstractEventLoop, httpx.AsyncClient] = WeakKeyDictionary()

    def _after_fork(self) -> None:
        if self._process != os.getpid():
            self._process, self._client, self._clients = os.getpid(), None, WeakKeyDictionary()

    def send(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer."""
        self._after_fork()
        if self._client is None:
            self._client = httpx.Client(verify=self._context, headers=self._headers, limits=LIMITS, trust_env=False)
        request = attempt.request
        try:
            response = self._client.request(
                request.method, attempt.url + request.path, content=request.body, timeout=_timeout(attempt)
            )
        except httpx.RequestError as error:
            return _missed(attempt, error)
        return Answer(response.status_code, response.content)

    async def asend(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer, with asyncio."""
        self._after_fork()
        loop = asyncio.get_running_loop()
        client = self._clients.get(loop)
        if client is None:
            client = httpx.AsyncClient(verify=self._context, headers=self._headers, limits=LIMITS, trust_env=False)
            self._clients[loop] = client
        request = attempt.request
        try:
            response = await client.request(
                request.method, attempt.url + request.path, content=request.body, timeout=_timeout(attempt)
            )
        except httpx.RequestError as error:
            return _missed(attempt, error)
        return Answer(response.status_code, response.content)

    def close(self) -> None:
        """Closes the connections of blocking calls."""
        if self._client:
            self._client.close()
            self._client = None

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        client = self._clients.pop(asyncio.get_running_loop(), None)
        if client:
            await client.aclose()


def _timeout(attempt: Attempt) -> httpx.Timeout:
    return httpx.Timeout(attempt.timeout, connect=CONNECT_TIMEOUT)


def _missed(attempt: Attempt, error: httpx.RequestError) -> Missed:
    was_sent = not isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.UnsupportedProtocol))
    return Missed(f"{attempt.url}: {error or type(error).__name__}", was_sent)

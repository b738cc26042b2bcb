"""The transport that sends requests over HTTP, with the token, and reuses connections."""

import asyncio
import functools
import os
import ssl
import time
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context

from ..calls import Answer, Attempt, Missed, Read
from ..errors import Problem, Unavailable
from ..transport import Transport
from ..version import USER_AGENT
from .connection import Connection, Origin
from .tokens import Tokens
from .waiting import Steps, arun, run

IDLE_MAX = 64
"""Number of idle connections that are kept for each server."""
IDLE_SECONDS = 60.0
"""Servers close connections that are idle for two minutes. The client stops using them earlier."""
ACTIVE_MAX = 64
"""Number of concurrent requests of an event loop. Further ones wait. Those of workers and long polls do not count."""

_origin = functools.lru_cache(256)(Origin.of)


class Http(Transport):
    """Sends requests over HTTP. Threads and event loops share the connections; a forked process opens its own."""

    def __init__(self, tokens: Tokens, context: ssl.SSLContext | None, proxy: str | None) -> None:
        """`context` applies to https endpoints; the default trusts the certificates of the system."""
        if proxy is not None and not (proxy.startswith("http://") and Origin.of(proxy).host):
            raise ValueError("invalid proxy; use an http:// URL")
        self._tokens = tokens
        self._context = context
        self._proxy = Origin.of(proxy) if proxy else None
        self._process = os.getpid()
        self._idle: dict[str, deque[Connection]] = {}
        self._turns: dict[asyncio.AbstractEventLoop, Turns] = {}
        self._has_worked = False
        """Whether a server has accepted a request of a worker. A token that was never good is a mistake in the settings."""
        weakref.finalize(self, _close_all, self._idle)

    def send(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer. Repeats it once if the token was refused and there is a new one."""
        if isinstance(token := self._token(attempt), Missed):
            return token
        until = time.monotonic() + attempt.timeout
        reply = self._send(_with_token(attempt, token))
        if self._needs_token(attempt, reply):
            renewed = self._after_refusal(attempt, reply, token)
            return run(self._exchange(renewed, until)) if isinstance(renewed, Attempt) else renewed
        return reply

    async def asend(self, attempt: Attempt) -> Answer | Missed:
        """The asyncio version of `send`."""
        if isinstance(token := await self._beside_loop(lambda: self._token(attempt)), Missed):
            return token
        until = time.monotonic() + attempt.timeout
        reply = await self._asend(_with_token(attempt, token))
        if self._needs_token(attempt, reply):
            renewed = await self._beside_loop(functools.partial(self._after_refusal, attempt, reply, token))
            reply = await self._in_turn(renewed, until) if isinstance(renewed, Attempt) else renewed
        if attempt.request.is_urgent and attempt.request.has_token and isinstance(reply, Answer):
            if self._has_worked and self._needs_token(attempt, reply):
                # The source can have a good token again, so the worker waits as in an outage.
                return Missed(f"the token is refused: {Problem.parse(reply.status, reply.body) or 'status 401'}", was_sent=False)
            self._has_worked = self._has_worked or reply.status < 300
        return reply

    def _send(self, attempt: Attempt) -> Answer | Missed:
        """Sends an attempt whose headers contain its token. Any thread can do that."""
        return run(self._exchange(attempt, time.monotonic() + attempt.timeout))

    async def _asend(self, attempt: Attempt) -> Answer | Missed:
        return await self._in_turn(attempt, time.monotonic() + attempt.timeout)

    async def _in_turn(self, attempt: Attempt, until: float) -> Answer | Missed:
        if attempt.request.wait or attempt.request.is_urgent:
            return await arun(self._exchange(attempt, until))
        loop = asyncio.get_running_loop()
        turns = self._turns.get(loop) or self._turns.setdefault(loop, Turns())
        turns.users += 1
        try:
            if not await turns.take(until - time.monotonic()):
                return Missed(f"{attempt.url}: timed out behind {ACTIVE_MAX} other requests", was_sent=False, is_timeout=True)
            try:
                return await arun(self._exchange(attempt, until))
            finally:
                turns.free.release()
        finally:
            turns.users -= 1
            if not turns.users:
                del self._turns[loop]

    def read(self, step: Read) -> Answer | Missed:
        """Waits for the next part of a stream."""
        return run(_read(step))

    async def aread(self, step: Read) -> Answer | Missed:
        """The asyncio version of `read`."""
        return await arun(_read(step))

    def close(self) -> None:
        """Closes the idle connections."""
        _close_all(self._idle)

    # Tokens

    def hold_token(self) -> None:
        """Makes the current context keep the token that a function returns now. Raises `Unavailable` if the function fails."""
        try:
            self._tokens.hold()
        except Exception as error:
            raise Unavailable(f"cannot get the token: {error!r}") from error

    async def _beside_loop[T](self, ask: Callable[[], T]) -> T:
        """Runs `ask` with the context variables of the caller. A token function may block, so it gets a thread."""
        if not self._tokens.is_function:
            return ask()
        return await asyncio.get_running_loop().run_in_executor(_token_threads(os.getpid()), copy_context().run, ask)

    def _token(self, attempt: Attempt, *, is_refused: bool = False) -> str | Missed:
        try:
            return self._tokens.get(is_refused=is_refused) if attempt.request.has_token else ""
        except Exception as error:
            return Missed(f"cannot get the token: {error!r}", was_sent=False)

    def _needs_token(self, attempt: Attempt, reply: Answer | Missed) -> bool:
        return isinstance(reply, Answer) and reply.status == 401 and self._tokens.is_renewable and attempt.request.has_token

    def _after_refusal(self, attempt: Attempt, reply: Answer | Missed, refused: str) -> Attempt | Answer | Missed:
        """Renews a refused token. Returns the attempt with a new token, or else its outcome."""
        token = self._token(attempt, is_refused=True)
        if token != refused:
            return token if isinstance(token, Missed) else _with_token(attempt, token)
        problem = Problem.parse(reply.status, reply.body) if isinstance(reply, Answer) else None
        if problem and problem.code == "token_expired":
            return Missed("the token has expired, and its source has no new one yet", was_sent=False)
        return reply

    # Connections

    def _exchange(self, attempt: Attempt, until: float) -> Steps[Answer | Missed]:
        request, origin = attempt.request, _origin(attempt.url)
        text = self._head(attempt, origin) + (request.body or b"")
        try:
            connection = self._take_idle(attempt.url) or (yield from self._open(origin, until))
        except OSError as error:
            return self._missed(attempt.url, error, was_sent=False)
        is_kept = False
        try:
            yield from connection.send(text, until)
            while not connection.is_complete and not (request.method == "HEAD" and connection.status):
                yield from connection.receive(until)
                if request.is_stream and connection.status == 200:
                    is_kept = True
                    return Answer(200, connection.take_body(), stream=connection)
            answer = Answer(connection.status, connection.take_body(), location=connection.location)
            is_kept = connection.is_reusable and self._keep_idle(attempt.url, connection)
            return answer
        except OSError as error:
            return self._missed(attempt.url, error, was_sent=True)
        finally:
            if not is_kept:
                connection.close()

    def _missed(self, url: str, error: OSError, *, was_sent: bool) -> Missed:
        is_timeout = isinstance(error, TimeoutError)
        if is_timeout and url in self._idle:
            # After the failover of a load balancer or a gateway, all older connections are silent.
            _close(self._idle[url])
        return Missed(f"{url}: {error}", was_sent, is_final=isinstance(error, ssl.SSLCertVerificationError), is_timeout=is_timeout)

    def _head(self, attempt: Attempt, origin: Origin) -> bytes:
        request = attempt.request
        target, lines = origin.prefix + request.path, ""
        if self._proxy and not origin.is_encrypted:
            target, lines = f"http://{origin.authority}{target}", self._proxy.credentials
        for name, value in ({"User-Agent": USER_AGENT} | (request.headers or {})).items():
            if not (name + value).isprintable():
                raise ValueError(f"the header {name!r} contains characters that are not allowed")
            lines += f"{name}: {value}\r\n"
        # Without `Codeq-Payload`, a server that is set up for codeQ's clients sends payloads as JSON text.
        return (
            f"{request.method} {target} HTTP/1.1\r\nHost: {origin.authority}\r\nContent-Type: application/json\r\n"
            f"Codeq-Payload: json\r\nContent-Length: {len(request.body or b'')}\r\n{lines}\r\n"
        ).encode()

    def _open(self, origin: Origin, until: float) -> Steps[Connection]:
        if origin.is_encrypted and self._context is None:
            self._context = ssl.create_default_context()
        return Connection.open(origin, self._proxy, self._context if origin.is_encrypted else None, until)

    def _take_idle(self, url: str) -> Connection | None:
        # No lock, which could be held during a fork: each operation on a deque is atomic.
        if self._process != os.getpid():
            _close_all(self._idle)
            self._process = os.getpid()
        while idle := self._idle.get(url):
            try:
                connection = idle.pop()
            except IndexError:
                break
            if time.monotonic() - connection.idle_since < IDLE_SECONDS and not connection.was_closed():
                return connection
            connection.close()
        return None

    def _keep_idle(self, url: str, connection: Connection) -> bool:
        idle = self._idle.setdefault(url, deque())
        if len(idle) >= IDLE_MAX:
            return False
        connection.idle_since = time.monotonic()
        idle.append(connection)
        return True


class Turns:
    """Limits the concurrent requests of an event loop. It exists only while the loop has requests."""

    def __init__(self) -> None:
        """All turns are free."""
        self.free = asyncio.Semaphore(ACTIVE_MAX)
        self.users = 0

    async def take(self, timeout: float) -> bool:
        """Waits for a turn. Returns false after `timeout` seconds."""
        try:
            return await (asyncio.wait_for(self.free.acquire(), timeout) if self.free.locked() else self.free.acquire())
        except TimeoutError:
            return False


@functools.cache
def _token_threads(process: int) -> ThreadPoolExecutor:
    """Returns the threads of a process for token functions. Handlers can occupy those of the loop, and leases must not wait."""
    return ThreadPoolExecutor(thread_name_prefix=f"codeq-token-{process}")


def _with_token(attempt: Attempt, token: str) -> Attempt:
    if not token:
        return attempt
    url, request, timeout = attempt
    return Attempt(url, request._replace(headers={"Authorization": f"Bearer {token}", **(request.headers or {})}), timeout)


def _read(step: Read) -> Steps[Answer | Missed]:
    connection = step.stream
    assert isinstance(connection, Connection)
    if connection.is_complete:
        return Missed("the server ended the stream", was_sent=True)
    try:
        yield from connection.receive(time.monotonic() + step.timeout)
    except OSError as error:
        return Missed(str(error), was_sent=True)
    return Answer(200, connection.take_body())


def _close_all(idle: dict[str, deque[Connection]]) -> None:
    for connections in list(idle.values()):
        _close(connections)


def _close(connections: deque[Connection]) -> None:
    with suppress(IndexError):
        while True:
            connections.pop().close()

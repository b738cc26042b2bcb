"""One connection to a server: opens it, writes requests and reads responses. Failures are `OSError`."""

import base64
import contextlib
import os
import socket
import ssl
import time
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urlsplit

import httptools

from .waiting import Ready, Resolve, Steps, is_ready

CONNECT_TIMEOUT = 3.0
"""Time limit in seconds for connecting to one address."""
CONNECT_ROUNDS = (0.2, 0.8, CONNECT_TIMEOUT)
"""The same in each round over the addresses of a name, so that a silent address does not hold up the next one."""
READ_BYTES = 1 << 16


@dataclass(frozen=True)
class Origin:
    """The parts of the URL of a server or a proxy."""

    host: str
    port: int
    is_encrypted: bool
    authority: str
    prefix: str
    """The path before the paths of requests."""
    credentials: str
    """The header line for a proxy whose URL has a user name, or nothing."""

    @staticmethod
    def of(url: str) -> Origin:
        """Splits a URL."""
        parts = urlsplit(url)
        is_encrypted = parts.scheme == "https"
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port or (443 if is_encrypted else 80)
        authority = (f"[{host}]" if ":" in host else host) + (f":{port}" if parts.port else "")
        credentials = ""
        if parts.username is not None:
            secret = base64.b64encode(unquote(f"{parts.username}:{parts.password or ''}").encode()).decode()
            credentials = f"Proxy-Authorization: Basic {secret}\r\n"
        return Origin(host, port, is_encrypted, authority, parts.path, credentials)


class Connection:
    """An open connection, and the response that it reads. The parser calls the methods that begin with `on_`."""

    def __init__(self, connected: socket.socket) -> None:
        """Takes a connected, non-blocking socket."""
        self._socket = connected
        self._parser: httptools.HttpResponseParser | None = httptools.HttpResponseParser(self)
        self.idle_since = 0.0
        self._is_broken = False
        self._expect_response()

    def _expect_response(self) -> None:
        self.status = 0
        """The status of the response; 0 until its headers are complete."""
        self.location: str | None = None
        self.is_complete = False
        self._pieces: list[bytes] = []
        self._has_length = False
        self._is_kept = False

    @staticmethod
    def open(origin: Origin, proxy: Origin | None, context: ssl.SSLContext | None, until: float) -> Steps[Connection]:
        """Connects to `origin`, with TLS if there is a `context`."""
        connected = yield from _connect(proxy or origin, until)
        try:
            if context:
                if proxy:
                    yield from _tunnel(connected, origin, proxy, until)
                connected = context.wrap_socket(connected, server_hostname=origin.host, do_handshake_on_connect=False)
                yield from _shake_hands(connected, min(until, time.monotonic() + CONNECT_TIMEOUT))
        except BaseException:
            connected.close()
            raise
        return Connection(connected)

    def send(self, request: bytes, until: float) -> Steps[None]:
        """Writes a request."""
        self._expect_response()
        rest = memoryview(request)
        while rest:
            try:
                rest = rest[self._socket.send(rest) :]
            except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError) as error:
                yield Ready(self._socket, not isinstance(error, ssl.SSLWantReadError), until)
            except ConnectionError, ssl.SSLEOFError:
                # A server that refuses a large body answers and closes without reading it. `receive` finds the answer.
                self._is_broken = True
                return

    def receive(self, until: float) -> Steps[None]:
        """Reads the next part of the response."""
        assert self._parser
        for_writing = False
        while True:
            yield Ready(self._socket, for_writing, until)
            try:
                data = self._socket.recv(READ_BYTES)
                break
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
                for_writing = isinstance(error, ssl.SSLWantWriteError)
        if data:
            try:
                self._parser.feed_data(data)
            except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
                raise ConnectionError(f"the response is not HTTP: {error}") from error
        elif self.status and not self._has_length:
            self.is_complete = True
        else:
            raise ConnectionError("the server closed the connection")

    def take_body(self) -> bytes:
        """Returns the part of the body that has arrived since the last call."""
        body, self._pieces = b"".join(self._pieces), []
        return body

    @property
    def is_reusable(self) -> bool:
        """Whether the connection can carry another request."""
        return self.is_complete and self._is_kept and not self._is_broken

    def was_closed(self) -> bool:
        """Whether the server has closed the idle connection."""
        return is_ready(self._socket, False, 0)

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()
        self._parser = None

    def on_header(self, name: bytes, value: bytes) -> None:
        """Notes the headers that the SDK uses."""
        name = name.lower()
        if name in (b"content-length", b"transfer-encoding"):
            self._has_length = True
        elif name == b"location":
            self.location = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        """Notes the status, unless the response is an interim one."""
        assert self._parser
        if (status := self._parser.get_status_code()) >= 200:
            self.status, self._is_kept = status, self._parser.should_keep_alive()

    def on_body(self, piece: bytes) -> None:
        """Keeps a piece of the body."""
        self._pieces.append(piece)

    def on_message_complete(self) -> None:
        """Notes the end of the response."""
        self.is_complete = self.status != 0


def _connect(origin: Origin, until: float) -> Steps[socket.socket]:
    """Connects to the first address of a host that accepts."""
    try:
        addresses = socket.getaddrinfo(origin.host, origin.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        addresses = list((yield Resolve(origin.host, origin.port, until)))
    failure = OSError(f"{origin.host} has no address")
    for limit in CONNECT_ROUNDS if len(addresses) > 1 else [CONNECT_TIMEOUT]:
        for address in list(addresses):
            try:
                return (yield from _connect_to(address, min(until, time.monotonic() + limit)))
            except OSError as error:
                if not isinstance(error, TimeoutError):
                    addresses.remove(address)
                if not isinstance(failure, TimeoutError):  # A timeout says that more time may help.
                    failure = error
    raise failure


def _connect_to(address: tuple[Any, ...], until: float) -> Steps[socket.socket]:
    family, kind, protocol, _, target = address
    with contextlib.ExitStack() as on_failure:
        opened = on_failure.enter_context(socket.socket(family, kind, protocol))
        opened.setblocking(False)
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(BlockingIOError):
            opened.connect(target)
        yield Ready(opened, True, until)
        if number := opened.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(number, os.strerror(number))
        on_failure.pop_all()
    return opened


def _tunnel(connected: socket.socket, origin: Origin, proxy: Origin, until: float) -> Steps[None]:
    target = f"{origin.authority.removesuffix(f':{origin.port}')}:{origin.port}"
    tunnel = Connection(connected)
    yield from tunnel.send(f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{proxy.credentials}\r\n".encode(), until)
    while not tunnel.status:
        yield from tunnel.receive(until)
    if tunnel.status >= 300:
        raise ConnectionError(f"the proxy {proxy.authority} refuses the connection with status {tunnel.status}")


def _shake_hands(connected: ssl.SSLSocket, until: float) -> Steps[None]:
    while True:
        try:
            return connected.do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
            yield Ready(connected, isinstance(error, ssl.SSLWantWriteError), until)

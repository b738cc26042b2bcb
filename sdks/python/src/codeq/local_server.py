"""The real server for the tests of an application: a process of `codeq test-server`."""

import asyncio
import logging
import math
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta

from .app import Codeq
from .calls import Calls
from .http import Http, Tokens
from .local_workers import wait_until_idle
from .options import seconds

log = logging.getLogger("codeq")

STILL_BUSY = (
    "the clock advances while the workers of %s are busy, so a lease can end and its task can run again; pass a longer `wait`, "
    "use aadvance in the event loop of a worker, or pass wait=0 if that is intended"
)
EXIT_WAIT = 10.0
"""Time in seconds that the server has to end. Then it is killed: a forked process may keep its standard input open."""


class LocalServer:
    """A server that needs no token and keeps no data. It ends with the `with` block, with `close`, or with this process."""

    def __init__(self, *flags: str, program: str | os.PathLike[str] | None = None) -> None:
        """Starts the server with `flags` of `codeq serve`, and waits until it is ready. Raises `RuntimeError` if it does not start.

        `program` defaults to the variable `CODEQ_PROGRAM`, or else to `codeq` on the `PATH`.
        """
        program = program or os.environ.get("CODEQ_PROGRAM") or "codeq"
        try:
            self._process = subprocess.Popen(
                [program, "test-server", *flags], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
            )
        except OSError as error:
            raise RuntimeError(
                f"cannot start {program}: {error.strerror}; install codeq, or set CODEQ_PROGRAM to its path"
            ) from error
        self._lock = threading.Lock()
        self.url = self._read_line()
        if not self.url.startswith("http"):
            self._end()
            raise RuntimeError(
                f"`{program} test-server` has ended with status {self._process.returncode}; see its standard error. "
                "It needs valid flags, and codeq 0.7 or later"
            )
        self.client = Codeq(self.url)
        """An application that uses this server, and ignores the token of the environment."""
        self.client._transport = Http(Tokens(None, None, variables={}), None, None)

    def __enter__(self) -> LocalServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @contextmanager
    def serving(self, app: Codeq) -> Iterator[None]:
        """Sends the requests of `app` in this process to this server for the duration of the block."""
        previous = app._calls, app._transport
        app._calls, app._transport = Calls([self.url], app._calls.timeout, app._calls.retry_for), self.client._transport
        try:
            yield
        finally:
            app._calls, app._transport = previous

    def advance(self, length: float | timedelta, *, wait: float = 10) -> None:
        """Moves the server's clock forward, and returns when all that became due is applied. A number is in seconds.

        It first waits until the workers in this process have finished their running and ready tasks, because the step would end
        their leases. After `wait` seconds, it logs a warning and advances nevertheless. With 0, it neither waits nor warns.
        """
        if not 0 <= seconds(length) < math.inf:
            raise ValueError(f"cannot advance the clock by {length}; pass a finite time of at least zero")
        if wait and self._process.poll() is None and (busy := wait_until_idle(self.client, wait)):
            log.warning(STILL_BUSY, ", ".join(busy))
        assert self._process.stdin
        answer = ""
        with self._lock, suppress(OSError, ValueError):  # The server has ended, or was closed.
            self._process.stdin.write(b"advance %d\n" % round(seconds(length) * 1000))
            answer = self._read_line()
        if answer != "ok":
            raise RuntimeError(f"cannot advance the clock: {answer.removeprefix('error: ') or 'the server has ended'}")

    async def aadvance(self, length: float | timedelta, *, wait: float = 10) -> None:
        """The asyncio version of `advance`. A worker in the same event loop continues while it waits."""
        await asyncio.to_thread(self.advance, length, wait=wait)

    def close(self) -> None:
        """Ends the server."""
        self.client.close()
        self._end()

    def _read_line(self) -> str:
        assert self._process.stdout
        return self._process.stdout.readline().decode(errors="replace").strip()

    def _end(self) -> None:
        with self._process as process:
            assert process.stdin
            process.stdin.close()
            try:
                process.wait(EXIT_WAIT)
            except subprocess.TimeoutExpired:
                process.kill()

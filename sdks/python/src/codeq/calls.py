"""Calls to the server, without input and output.

A call is a *flow*: a generator that yields what to do next, such as an `Attempt` or a `Pause`, and receives the outcome.
`transport` drives flows, blocking or with asyncio, so the rules exist once.
docs/internals/clients.md states them.

A node holds a request while the cluster elects a leader. So after a failed connection or an unknown outcome, the first pause
comes only when each server has failed, and then one more attempt.
"""

import itertools
import json
import logging
import math
import random
import threading
import time
from collections.abc import Callable, Collection, Generator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol
from urllib.parse import urlsplit

from .errors import Error, OutcomeUnknown, Problem, Refused, Unavailable
from .nodes import nodes_of

log = logging.getLogger("codeq")

PAUSES = (0.05, 2.0)
"""The first and the longest pause between two attempts, in seconds."""
SILENT = 1.0
"""Time in seconds for which a call is repeated before the reason is logged."""
ANSWER_MIN = 0.25
"""Time in seconds that even the last attempt of a call has for its answer."""
LONG_POLLS_MAX = 128
"""Number of waits for results that hold a connection each. Further ones poll."""
PROBE_WAIT = 0.25
"""Time in seconds that each server has to answer in the first round of probes. Each further round doubles it."""
TRUST = 5.0
"""Time in seconds after its last answer for which a server gets requests without a probe."""
MINIMAL = {"Prefer": "return=minimal"}
"""The header that asks for an answer without the payloads and results of its request."""


class Stream(Protocol):
    """A response whose body is still arriving."""

    def close(self) -> None:
        """Closes its connection."""


class Request(NamedTuple):
    """A request to any server of the cluster."""

    method: str
    path: str
    body: bytes | None = None
    is_idempotent: bool = True
    """Whether the request may be repeated although an earlier attempt may have had an effect."""
    wait: float = 0
    """Time in seconds for which the server may hold the request before it answers."""
    headers: dict[str, str] | None = None
    is_urgent: bool = False
    """Whether the request belongs to a worker, and must not wait behind those of the application."""
    is_withdrawn: Callable[[], bool] = lambda: False
    """Whether the caller wants no further attempt. The call still waits for the answer to the current one."""
    has_token: bool = True
    is_stream: bool = False
    """Whether the answer is returned as soon as its body begins."""
    may_redirect: bool = False
    """Whether a redirect is an answer instead of an error."""
    final_codes: Collection[str] = ()
    """Codes that fail the call with `Refused` although a later attempt may succeed, because the caller repeats it."""
    is_shareable: bool = False
    """Whether the request creates one task, and its first attempt may share a request with those of other calls."""


class Attempt(NamedTuple):
    """Send `request` to `url` and wait up to `timeout` seconds for the answer."""

    url: str
    request: Request
    timeout: float


@dataclass(frozen=True)
class Pause:
    """Wait for a number of seconds."""

    seconds: float


@dataclass(frozen=True)
class Read:
    """Wait up to `timeout` seconds for the next part of a stream."""

    stream: Stream
    timeout: float


@dataclass
class Answer:
    """The answer of a server."""

    status: int
    body: bytes
    maybe_done: bool = False
    """Whether an earlier attempt of the same call may have had an effect."""
    location: str | None = None
    stream: Stream | None = None
    parsed: Any = None
    """The parsed body. A part of the answer to a shared request has only this form."""

    def json(self) -> Any:
        """Parses the body, once."""
        if self.parsed is None:
            try:
                self.parsed = json.loads(self.body.decode())
            except ValueError as error:
                raise OutcomeUnknown(f"status {self.status}, invalid response body: {error}") from error
        return self.parsed


@dataclass(frozen=True)
class Missed:
    """An attempt without an answer. If `was_sent`, the request may have had an effect."""

    why: str
    was_sent: bool
    is_final: bool = False
    """Whether another attempt at this server would fail in the same way."""
    is_timeout: bool = False


type Flow[T] = Generator[Attempt | Pause | Read, Answer | Missed | None, T]


def pause(tries: int) -> float:
    """Returns the pause after `tries` failed attempts. It doubles up to the longest one; chance shortens it by up to half."""
    return float(min(PAUSES[0] * 2 ** min(tries - 1, 10), PAUSES[1]) * random.uniform(0.5, 1))


def pause_after_loss(losses: int, at_once: int, named: float = 0) -> float:
    """Returns the pause after `losses` failed connections or unknown outcomes. The first `at_once` ones have none."""
    return 0 if losses <= at_once else max(pause(losses - at_once), named)


def read_endpoint(text: str) -> str:
    """Returns the URL of a server from `host:port` or a URL. Raises `ValueError` if it is neither."""
    url = (text if "://" in text else f"http://{text}").strip().rstrip("/")
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or " " in url:
        raise ValueError(f"invalid endpoint {text!r}; use host:port or an http:// or https:// URL")
    try:
        _ = parts.port, parts.hostname.encode("idna")
    except ValueError as error:
        raise ValueError(f"invalid endpoint {text!r}: {error}") from error
    if parts.username is not None:
        raise ValueError("an endpoint cannot contain credentials; pass the token separately")
    return url


class Calls:
    """The servers of an application, and what its calls share."""

    def __init__(self, endpoints: Sequence[str], timeout: float, retry_for: float) -> None:
        """`timeout` limits one answer, `retry_for` all attempts of a call; both are in seconds."""
        self.endpoints = [read_endpoint(text) for text in endpoints]
        if not self.endpoints:
            raise ValueError("there is no endpoint; pass at least one server URL")
        self.timeout = timeout
        self.retry_for = retry_for
        self.nodes = nodes_of(self.endpoints)
        self.long_polls = threading.Semaphore(LONG_POLLS_MAX)
        self._trusted_until = [-math.inf] * len(self.endpoints)
        self._is_outage = False
        """Whether an outage was logged that has not ended yet."""

    def call(self, request: Request, retry_for: float | None = None, limit: float | None = None) -> Flow[Answer]:
        """Sends a request until a server answers, the error is final or the time is over.

        No attempt begins after `retry_for` seconds, except the first one at each server. After `limit` seconds, the call
        also stops waiting for an answer. Both default to the application's `retry_for`, whose 0 sets no `limit`.
        """
        begun = time.monotonic()
        until = begun + (self.retry_for if retry_for is None else retry_for)
        end = begun + ((self.retry_for or math.inf) + request.wait if limit is None else limit)
        count = len(self.endpoints)
        maybe_done, tries, said = False, 0, None
        hopeless: set[int] = set()
        while True:
            tries += 1
            chosen = yield from self._choose(request, end)
            reply: Answer | Missed
            if isinstance(chosen, Missed):
                place, reply, tries = self.nodes.preferred, chosen, max(tries, count)
            else:
                timeout = min(self.timeout + request.wait, max(end - time.monotonic(), ANSWER_MIN))
                place, reply = chosen, (yield from self._attempt(chosen, request if tries == 1 else _unshared(request), timeout))
            if isinstance(reply, Answer) and reply.status < (400 if request.may_redirect else 300):
                reply.maybe_done = maybe_done
                self._is_outage = False
                return reply
            problem, why, is_definite = _failure(reply, self.endpoints[place])
            if problem and (problem.is_final() or problem.code in request.final_codes):
                refusal = Refused(problem)
                refusal.maybe_done = maybe_done
                raise refusal
            if isinstance(reply, Missed) and reply.is_final:
                hopeless.update(range(count) if reply is chosen else [place])
            said = problem or said
            maybe_done = maybe_done or not is_definite
            # Every server of the cluster would give the same answer to these.
            is_about_all = problem is not None and problem.status in (429, 507)
            if not is_about_all and not request.is_withdrawn():
                self.nodes.avoid(place)
            now = time.monotonic()
            if tries == 1:
                # The time for which the server held the request does not count.
                until += min(now - begun, request.wait)
            left = min(until, end) - now
            named = (problem.retry_after or 0) if problem else 0
            if tries < count and not is_about_all:
                rest = 0.0  # Try the other servers before pausing.
            elif left > 0 and _is_loss(reply, problem):
                rest = pause_after_loss(tries, count, named)
            else:
                rest = max(pause(max(tries - count, 0) + 1), named)
            is_over = now >= end or (rest and rest >= left) or len(hopeless) == count or request.is_withdrawn()
            if is_over or not (is_definite or request.is_idempotent):
                raise _given_up(why, said, maybe_done)
            # A worker logs outages itself.
            if rest and not request.is_urgent and not self._is_outage and now - begun > SILENT:
                self._is_outage = True
                log.warning("a call failed and is repeated for %.0f s: %s", left, why)
            if rest:
                yield Pause(rest)

    def _attempt(self, place: int, request: Request, timeout: float) -> Flow[Answer | Missed]:
        if request.is_withdrawn():
            return Missed("the request is withdrawn", was_sent=False)
        try:
            reply = yield Attempt(self.endpoints[place], request, timeout)
        except GeneratorExit:
            # A caller with a short time limit of its own, such as Airflow, would spend all its tries on a frozen server.
            if not request.wait:
                self._trusted_until[place] = -math.inf
            raise
        assert reply
        if isinstance(reply, Answer):
            self._trusted_until[place] = time.monotonic() + TRUST
        else:
            self._trusted_until = [-math.inf] * len(self.endpoints)
        return reply

    def _choose(self, request: Request, end: float) -> Flow[int | Missed]:
        """Returns the place of the server for the next attempt, or the reason why none has answered a probe."""
        nodes, first = self.nodes, self.nodes.preferred
        if nodes.count == 1 or time.monotonic() < self._trusted_until[first]:
            return first
        probe = Request("GET", "/healthz", is_urgent=request.is_urgent, is_withdrawn=request.is_withdrawn, has_token=False)
        end, wait = min(end, time.monotonic() + self.timeout * nodes.count), PROBE_WAIT
        while True:
            misses, fallbacks = [], []
            for place in itertools.chain(range(first, nodes.count), range(first)):
                reply = yield from self._attempt(place, probe, min(wait, self.timeout, max(end - time.monotonic(), ANSWER_MIN)))
                if isinstance(reply, Missed):
                    misses.append(reply)
                elif reply.status >= 500:
                    self._trusted_until[place] = -math.inf
                    fallbacks.append(place)
                else:
                    nodes.preferred = place
                    return place
            if fallbacks:  # A proxy may lack only the route of the probe.
                nodes.preferred = fallbacks[0]
                return fallbacks[0]
            if time.monotonic() >= end or wait >= self.timeout or not any(each.is_timeout for each in misses):
                return Missed("; ".join(each.why for each in misses), False, is_final=all(each.is_final for each in misses))
            wait *= 2


def post(path: str, body: bytes, **fields: Any) -> Request:
    """Returns a POST request for a route that changes tasks. `fields` are further fields of `Request`."""
    # Every node accepts every request. `redirect=false` makes a node forward the request instead of redirecting the client.
    return Request("POST", f"/v1/codeq/{path}?redirect=false", body, **fields)


def _unshared(request: Request) -> Request:
    """Returns the request for a retry. Another task of a shared request may have caused the failure."""
    return request._replace(is_shareable=False)


def _failure(reply: Answer | Missed, url: str) -> tuple[Problem | None, str, bool]:
    """Returns the problem of a failed attempt, its description, and whether it certainly had no effect."""
    if isinstance(reply, Missed):
        return None, reply.why, not reply.was_sent
    if problem := Problem.parse(reply.status, reply.body):
        return problem, str(problem), problem.definite
    why = f"{url}: status {reply.status}, but the response is not from a codeq server"
    if reply.location:
        why += f"; it redirects to {reply.location}"
    # A proxy answers with these while it has no route to a server, or is busy.
    if reply.status >= 500 or reply.status in (404, 408, 429):
        return None, why, reply.status < 500
    return Problem(reply.status, "unexpected_response", why, definite=True), why, True


def _is_loss(reply: Answer | Missed, problem: Problem | None) -> bool:
    """Whether the connection has failed or the outcome is unknown."""
    return problem.is_unknown() if problem else isinstance(reply, Missed) or reply.status >= 500


def _given_up(why: str, said: Problem | None, maybe_done: bool) -> Error:
    error: Error = Unavailable(f"no server answers: {why}")
    if maybe_done:
        error = OutcomeUnknown(why)
    elif said:
        error = Unavailable(str(said), said.code)
    error.maybe_done = maybe_done
    return error

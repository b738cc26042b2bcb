"""The URLs and the transport options of Celery's settings."""

import dataclasses
import functools
import logging
import os
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urlsplit

from celery.exceptions import ImproperlyConfigured

from ..app import Codeq
from ..celery_schemes import SCHEMES
from ..errors import Refused
from .order import STRATEGIES
from .repeats import OUTAGE_MAX, CeleryCalls

log = logging.getLogger("codeq")

OF_KOMBU = {
    "max_retries",
    "interval_start",
    "interval_step",
    "interval_max",
    "connect_retries_timeout",
    "errback",
    "callback",
    "deadletter_queue",
}
"""The transport options that kombu reads for every broker."""
ADVICE = {
    "global_keyprefix": "applications that differ only in it share their queues and results; give each a tenant or other queues",
    "queue_name_prefix": "applications that differ only in it share their queues; give each a tenant or other queues",
    "priority_steps": "all ten priorities count, and 9 is the highest; set reverse_priorities for the order of Redis",
    "visibility_timeout": "workers extend their leases, and the option lease says when the tasks of a lost one return",
}


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The servers, and the options that docs/behaviour/celery.md describes. Times are in seconds."""

    endpoints: Sequence[str]
    token: str | Callable[[], str] | None = None
    token_file: str | None = None
    worker_token: str | Callable[[], str] | None = None
    worker_token_file: str | None = None
    ssl_context: ssl.SSLContext | None = None
    retry_for: float = 30
    lease: float = 30
    reverse_priorities: bool = False
    queue_order_strategy: str = "round_robin"
    results_queue: str = "celery.results"

    @staticmethod
    def read(urls: Sequence[str], options: Mapping[str, Any]) -> Settings:
        """Raises `ImproperlyConfigured`. Warns of the options of other brokers."""
        known = {each.name: options[each.name] for each in dataclasses.fields(Settings) if each.name in options}
        for name in sorted(options.keys() - known.keys() - OF_KOMBU):
            warn_of_no_effect("transport option", name)
        endpoints = []
        for url in map(urlsplit, urls):
            address = url.netloc.rpartition("@")[2]
            if url.scheme not in SCHEMES or not url.hostname or url.path.strip("/") or url.query:
                shown = url._replace(netloc=address, query="").geturl()
                raise ImproperlyConfigured(
                    f"invalid URL {shown!r}; use codeq://HOST:PORT or codeqs://HOST:PORT and nothing after it"
                )
            endpoints.append(f"{SCHEMES[url.scheme]}://{address}")
            if url.password:
                known.setdefault("token", unquote(url.password))
        known["endpoints"] = endpoints
        settings = Settings(**known)
        settings._check()
        return settings

    def _check(self) -> None:
        def expect(name: str, is_valid: bool, what: str) -> None:
            if not is_valid:
                raise ImproperlyConfigured(f"the transport option {name} must be {what}, not {getattr(self, name)!r}")

        expect("lease", isinstance(self.lease, int | float) and self.lease > 0, "a number of seconds above zero")
        expect("retry_for", isinstance(self.retry_for, int | float) and self.retry_for >= 0, "a number of seconds")
        expect("queue_order_strategy", self.queue_order_strategy in STRATEGIES, " or ".join(STRATEGIES))
        expect("token_file", not self.token_file or os.access(self.token_file, os.R_OK), "a readable file")

    def producer(self) -> Codeq:
        """Returns a client that creates tasks."""
        client = self._client(self.token, self.token_file)
        client._calls = CeleryCalls(self.endpoints, client._calls.timeout, self.retry_for)
        return client

    def patient_producer(self) -> Codeq:
        """Returns a client for what a worker stores after a task has run."""
        return dataclasses.replace(self, retry_for=max(self.retry_for, OUTAGE_MAX)).producer()

    def worker(self) -> Codeq:
        """Returns a client that claims tasks."""
        # Producers have the same settings, and need not have the file.
        if self.worker_token_file and not os.access(self.worker_token_file, os.R_OK):
            raise ImproperlyConfigured(f"the transport option worker_token_file names no readable file: {self.worker_token_file}")
        if self.worker_token or self.worker_token_file:
            return self._client(self.worker_token, self.worker_token_file)
        return self._client(self.token, self.token_file)

    def _client(self, token: str | Callable[[], str] | None, file: str | None) -> Codeq:
        return Codeq(self.endpoints, token, token_file=file, retry_for=self.retry_for, ssl_context=self.ssl_context)


@functools.cache
def warn_of_no_effect(kind: str, name: str) -> None:
    """Warns once in each process."""
    log.warning("the %s %s has no effect with codeq%s", kind, name, f": {ADVICE[name]}" if name in ADVICE else "")


def with_advice(error: Exception, option: str) -> Exception:
    """Returns `error`. If the server has refused a token, its text names the `option` that sets the token."""
    if isinstance(error, Refused) and error.problem.status in (401, 403):
        return Refused(dataclasses.replace(error.problem, text=f"{error.problem.text}; check the transport option {option}"))
    return error

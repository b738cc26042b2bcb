"""The URLs and the transport options of Celery's settings."""

from __future__ import annotations

import dataclasses
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urlsplit

from celery.exceptions import ImproperlyConfigured

from ..app import Codeq

SCHEMES = {"codeq": "http", "codeqs": "https"}


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The servers, and the options that docs/use/celery.md describes. Times are in seconds."""

    endpoints: Sequence[str]
    token: str | Callable[[], str] | None = None
    token_file: str | None = None
    worker_token: str | Callable[[], str] | None = None
    worker_token_file: str | None = None
    ssl_context: ssl.SSLContext | None = None
    retry_for: float = 30
    lease: float = 30
    reverse_priorities: bool = False
    results_queue: str = "celery.results"

    @staticmethod
    def read(urls: Sequence[str], options: Mapping[str, Any]) -> Settings:
        """Raises `ImproperlyConfigured`. Ignores unknown options, because kombu and Celery keep their own in the same setting."""
        known = {each.name: options[each.name] for each in dataclasses.fields(Settings) if each.name in options}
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
        if not isinstance(settings.lease, int | float) or settings.lease <= 0:
            raise ImproperlyConfigured(f"the transport option lease must be a number of seconds above zero, not {settings.lease!r}")
        return settings

    def producer(self) -> Codeq:
        """Returns a client that creates tasks."""
        return self._client(self.token, self.token_file)

    def worker(self) -> Codeq:
        """Returns a client that claims tasks."""
        return (
            self._client(self.worker_token, self.worker_token_file)
            if self.worker_token or self.worker_token_file
            else self.producer()
        )

    def _client(self, token: str | Callable[[], str] | None, file: str | None) -> Codeq:
        return Codeq(self.endpoints, token, token_file=file, retry_for=self.retry_for, ssl_context=self.ssl_context)

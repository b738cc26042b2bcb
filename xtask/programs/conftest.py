"""The servers of the programs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness import tail
from installation import UPGRADED, Installation


@pytest.fixture
def serve(release: str, setup: str, tmp_path: Path) -> Iterator[Callable[..., Installation]]:
    """A function that starts a server with the given environment variables."""
    servers: list[Installation] = []

    def start(**settings: str) -> Installation:
        server = Installation(tmp_path, release, setup, settings)
        servers.append(server)
        server.start()
        if setup == UPGRADED:
            server.upgrade()
        return server

    yield start
    for server in servers:
        server.kill()
        print(tail(server.log))  # noqa: T201 - pytest shows it after a failure


@pytest.fixture
def codeq(serve: Callable[..., Installation]) -> Installation:
    """A server with the default settings."""
    return serve()

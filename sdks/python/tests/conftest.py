"""A codeq server for the tests."""

import os
import shutil
import sys
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from codeq import Codeq

SDK = Path(__file__).parents[1]
sys.path[:0] = [str(SDK.parent / "conformance"), str(SDK / "examples")]

from harness import Run, Server  # noqa: E402 - the folder was added above


@pytest.fixture(scope="session")
def servers() -> Iterator[Run]:
    program = shutil.which(os.environ.get("CODEQ_PROGRAM", "codeq"))
    if program is None:
        pytest.fail("cannot find the program codeq; set CODEQ_PROGRAM to its path")
    with Run(program, []) as run:
        yield run


@pytest.fixture(scope="session")
def server(servers: Run) -> Server:
    return servers.server


@pytest.fixture
def app(server: Server) -> Iterator[Codeq]:
    app = Codeq(server.url)
    yield app
    app.close()


@pytest.fixture(autouse=True)
def forgotten_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """No test inherits the preferred endpoint or the session of another one."""
    monkeypatch.setattr("codeq.nodes._known", {})


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Escapes the lone surrogates that some tests log. The processes of pytest-xdist cannot send them."""
    report = yield
    report.sections = [(title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections]
    return report

"""Runs the programs in `sdks/`, which are written for 0.4.0, with the SDKs of that release and with the current ones."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from installation import CURRENT, NEW, UPGRADED, VERSIONS, Installation, written_for

PROGRAMS = Path(__file__).parent / "sdks"

pytestmark = [written_for("0.4.0", UPGRADED, NEW), pytest.mark.parametrize("sdk", ["0.4.0", CURRENT])]


@pytest.mark.parametrize("program", ["large_results.py", "failed_dependency.py", "unknown_members.py"])
def test_python(codeq: Installation, sdk: str, program: str) -> None:
    """The program checks its own result."""
    codeq.run(sys.executable, PROGRAMS / program, PYTHONPATH=str(VERSIONS / sdk / "sdks/python/src"))


def test_typescript(codeq: Installation, sdk: str) -> None:
    """The program checks its own result."""
    (codeq.folder / "node_modules").mkdir()
    (codeq.folder / "node_modules/codeq").symlink_to(VERSIONS / sdk / "sdks/typescript")
    codeq.run("cp", PROGRAMS / "large-results.mjs", ".")
    codeq.run("node", "large-results.mjs")

"""Expectations, and waiting for them."""

import os
import time
from collections.abc import Callable
from typing import Any

IS_TIMED = bool(os.environ.get("CODEQ_TEST_TIMED"))
"""Whether this is a timed run: one on an idle machine. Only such a run may fail because something was slow."""
LONGEST = 180.0
"""Time limit in seconds for something that must happen. It is long because the machine may be busy."""

Json = dict[str, Any]


class Failure(Exception):
    """A scenario did not have the expected outcome."""


def expect(condition: object, message: str) -> None:
    """Fails the scenario with `message` unless `condition` is true."""
    if not condition:
        raise Failure(message)


def expect_equal(found: object, expected: object, what: str) -> None:
    """Fails the scenario unless `found` equals `expected`."""
    expect(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def expect_timely(condition: object, message: str) -> None:
    """Like `expect`, for a condition that holds only on a fast machine. It fails only a timed run."""
    expect(condition or not IS_TIMED, message)


def until(condition: Callable[[], Any], what: str, longest: float = LONGEST) -> Any:
    """Waits until `condition` returns a true value, and returns it."""
    end, pause = time.monotonic() + longest, 0.01
    while True:
        found = condition()
        if found:
            return found
        expect(time.monotonic() < end, f"timed out after {longest:g} s: {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.2)

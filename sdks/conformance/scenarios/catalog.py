"""The list of all scenarios."""

from __future__ import annotations

from collections.abc import Callable

from harness import Run

Scenario = Callable[[Run], None]

SCENARIOS: dict[str, Scenario] = {}
"""The scenarios by name."""


def scenario(function: Scenario) -> Scenario:
    """Adds a scenario under the name of its function. It must pass on a busy machine."""
    SCENARIOS[function.__name__] = function
    return function

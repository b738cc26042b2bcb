"""The list of all scenarios."""

from __future__ import annotations

from collections.abc import Callable

from harness import Run

Scenario = Callable[[Run], None]

SCENARIOS: dict[str, Scenario] = {}
"""The scenarios by name."""

TIMED: set[str] = set()
"""The names of the scenarios that `--quick` leaves out."""


def scenario(function: Scenario) -> Scenario:
    """Adds a scenario under the name of its function. It must pass on a busy machine."""
    SCENARIOS[function.__name__] = function
    return function


def timed_scenario(function: Scenario) -> Scenario:
    """Adds a scenario that can fail if a process stalls for a second, for example because its leases are short."""
    TIMED.add(function.__name__)
    return scenario(function)

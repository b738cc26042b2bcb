"""The list of all scenarios."""

from collections.abc import Callable

from harness import Balancer, HAProxy, Nginx, Run

Scenario = Callable[[Run], None]

SCENARIOS: dict[str, Scenario] = {}
"""The scenarios by name."""


def scenario(function: Scenario) -> Scenario:
    """Adds a scenario under the name of its function. It must pass on a busy machine."""
    SCENARIOS[function.__name__] = function
    return function


def long_scenario(function: Scenario) -> Scenario:
    """Adds a scenario that mostly waits. It starts first, so that the others run meanwhile."""
    others = dict(SCENARIOS)
    SCENARIOS.clear()
    SCENARIOS.update({function.__name__: function, **others})
    return function


def balanced_scenario(function: Callable[[Run, type[Balancer]], None]) -> None:
    """Adds the scenarios `NAME_haproxy` and `NAME_nginx`."""

    def add(kind: type[Balancer]) -> None:
        def play(run: Run) -> None:
            function(run, kind)

        play.__doc__ = function.__doc__
        SCENARIOS[f"{function.__name__}_{kind.program}"] = play

    add(HAProxy)
    add(Nginx)

"""The conformance scenarios, by subject matter.

Each scenario is a function. The first line of its docstring says what the SDK does; the runner prints it.
"""

from . import (
    access,
    connections,
    copies,
    deployments,
    handlers,
    leases,
    logs,
    outages,
    outcomes,
    processes,
    producers,
    sharing,
    stops,
    workflows,
)
from .catalog import SCENARIOS

__all__ = [
    "SCENARIOS",
    "access",
    "connections",
    "copies",
    "deployments",
    "handlers",
    "leases",
    "logs",
    "outages",
    "outcomes",
    "processes",
    "producers",
    "sharing",
    "stops",
    "workflows",
]

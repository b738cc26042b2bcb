"""The conformance scenarios, by subject matter.

Each scenario is a function. The first line of its docstring says what the SDK does; the runner prints it.
"""

from . import access, handlers, leases, logs, outages, outcomes, processes, producers, stops
from .catalog import SCENARIOS, TIMED

__all__ = ["SCENARIOS", "TIMED", "access", "handlers", "leases", "logs", "outages", "outcomes", "processes", "producers", "stops"]

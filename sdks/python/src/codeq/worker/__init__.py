"""A worker: claims tasks, runs their functions, extends their leases, reports their outcomes, and stops without losing tasks.

Reading order: `worker` (start and stop), `attempt` (one task), `claims`, `leases`, `logs`, `reports`. A `runner` calls the
functions: `threads` in this process, or `processes` in processes that run `child`.
"""

from .attempt import Summary
from .settings import Settings
from .worker import Worker

__all__ = ["Settings", "Summary", "Worker"]

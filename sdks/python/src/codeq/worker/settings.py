"""The options of a worker, checked and with their defaults."""

import os
import re
from dataclasses import dataclass

from .identity import INSTANCE_MAX, default_instance


@dataclass(frozen=True)
class Settings:
    """`WorkerOptions` describes the fields."""

    slots: int = 8
    processes: int | None = None
    lease: float = 30
    drain: float = 25
    stop: float = 3
    """With `drain`, it leaves time to return tasks within the 30 s after which Kubernetes kills a process."""
    time_limit: float | None = None
    max_memory_mib: int | None = None
    max_tasks: int | None = None
    instance: str | None = None
    schedule_owner: str | None = None
    count_interrupted: bool = False

    def __post_init__(self) -> None:
        if self.slots < 1 or self.lease <= 0:
            raise ValueError("a worker needs at least one slot and a lease longer than zero")
        for name in ("processes", "time_limit", "max_memory_mib", "max_tasks"):
            if (value := getattr(self, name)) is not None and value <= 0:
                raise ValueError(f"{name} must be greater than zero, not {value}")
        if self.processes is None and (self.max_memory_mib or self.max_tasks):
            raise ValueError("max_memory_mib and max_tasks replace processes; set processes too")
        if self.schedule_owner == "":
            raise ValueError("schedule_owner is empty; pass the name of the application")
        if self.processes and os.name != "posix":
            raise ValueError("processes needs Linux, macOS or another POSIX system")
        if self.instance is not None and not re.fullmatch(f"[A-Za-z0-9._:-]{{0,{INSTANCE_MAX}}}", self.instance):
            raise ValueError(f"invalid instance {self.instance!r}; use up to {INSTANCE_MAX} letters, digits and . _ : -")

    @property
    def concurrency(self) -> int:
        """The number of functions that run at once."""
        return self.processes or self.slots

    def instance_name(self) -> str:
        """Returns `instance`, or a name for this process."""
        return default_instance() if self.instance is None else self.instance

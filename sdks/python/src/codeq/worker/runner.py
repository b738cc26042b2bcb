"""What a worker needs from the place where its functions run."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from ..execution import Outcome
from ..function import TaskFunction
from ..job import Interruption, Job


@dataclass(eq=False)
class Call:
    """A call of a function. The runner resolves `outcomes`, unless the worker has given up the call and done so itself."""

    function: TaskFunction[..., Any, Any]
    jobs: Sequence[Job]
    outcomes: asyncio.Future[list[Outcome] | None]
    vacate: Callable[[], None]
    """The runner calls this once, when it can take another call in the place of this one."""
    timed_out: dict[Job, asyncio.Task[None]] = field(default_factory=dict)
    """The jobs that have reached their time limits, each with the report of its failure. Their `outcomes` are discarded."""


class Runner(Protocol):
    """Runs functions. Only the event loop of the worker uses it."""

    async def open(self, give_slot: Callable[[], None]) -> None:
        """Prepares the runner, and calls `give_slot` for each call that it can run at once."""

    def start(self, call: Call) -> None:
        """Starts a call."""

    def interrupt(self, call: Call, job: Job, reason: Interruption) -> None:
        """Tells the function of a running call that it should stop."""

    def abort(self, call: Call) -> None:
        """Ends a running call as far as that is possible."""

    async def close(self) -> None:
        """Ends the threads or processes."""

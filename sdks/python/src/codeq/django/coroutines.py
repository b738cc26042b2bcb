"""Cancels the coroutine of a task when the worker interrupts its job.

The coroutine has an event loop of its own, so it cannot block the worker's loop, which extends the leases.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from ..job import Interruption, Retry, Stopped, current_job


async def until_interrupted(call: Callable[[], Awaitable[Any]]) -> Any:
    """Awaits `call`. If an interruption of the current job ends it, raises `Stopped` or `Retry`."""
    job, running = current_job(), asyncio.current_task()
    assert running

    async def watch() -> None:
        await job.await_interruption()
        running.cancel()

    watcher = asyncio.create_task(watch())
    try:
        return await call()
    except asyncio.CancelledError:
        if job.interruption is Interruption.STOPPING:
            raise Stopped from None
        if job.interruption:
            # The server ends a cancelled task instead of retrying it. `Fail` would give it the state `FAILED`.
            raise Retry(f"the worker has stopped the coroutine ({job.interruption.value})") from None
        raise
    finally:
        watcher.cancel()

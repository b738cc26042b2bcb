"""Sets the declared schedules of an application while its worker runs."""

import asyncio
import itertools
import logging
from collections.abc import Collection

from ..calls import pause
from ..errors import Error, Refused
from ..routes.schedules import Schedules

log = logging.getLogger("codeq")

PAUSE_MAX = 30.0
"""Longest time in seconds after a failed declaration of an owner."""


async def set_once(schedules: Schedules, queues: Collection[str]) -> None:
    """Sets the schedules of `queues` as soon as a server answers. Raises `Refused`."""
    for tries in itertools.count(1):
        try:
            await schedules.aset_declared(queues)
            return
        except Refused as refusal:
            log.error("the server refuses a declared schedule: %s", refusal)
            raise
        except Error as error:
            log.warning("the declared schedules are not set yet: %s", error)
            await asyncio.sleep(pause(tries))


async def keep_owned(schedules: Schedules, owner: str) -> None:
    """Repeats the declaration of `owner` until it is cancelled.

    The list covers all queues of the application. Otherwise the workers of different queues would delete each other's schedules.
    """
    rest = 0.5
    while True:
        rest = min(2 * rest, PAUSE_MAX)
        try:
            rest = (await schedules._arepeat_owned(owner)).renew_after
        except Exception as error:
            log.error("cannot declare the schedules of %s; next attempt in %g s: %s", owner, rest, error)
        await asyncio.sleep(rest)

"""What a worker does when the server has no capacity for a request of a leased task. docs/internals/clients.md has the rules."""

import itertools
import math
import time
from collections.abc import Collection

from . import attempts
from .calls import Answer, Calls, Flow, Pause, Request, pause
from .errors import NO_CAPACITY, Error, OutcomeUnknown, Refused, Unavailable
from .task import Task

WAIT_MAX = 10.0
"""Time in seconds for which a function waits for capacity. It is short because the slot could run tasks that free capacity."""
RELEASE_DELAY = 5.0
"""Time in seconds until workers can get a task that was released for a lack of capacity."""
MARGIN_MAX = 3.0
"""Longest time in seconds before a time limit at which waiting ends."""


def margin(length: float) -> float:
    """Returns the time in seconds that the release needs at the end of a lease or a time limit with this `length`."""
    return min(length / 4, MARGIN_MAX)


class Waiting:
    """The pauses between the tries of one refused request.

    A claim does not show the time limit of the queue, and a worker process does not see the extensions of its supervisor.
    So this class extends the lease itself. The server grants no lease beyond the limit.
    """

    def __init__(self, calls: Calls, task: Task) -> None:
        """`task` is the leased task."""
        self._calls, self._task = calls, task
        self._safe_until = -math.inf
        """Until this time, the lease certainly leaves time for the release."""

    def pause(self, seconds: float) -> Flow[bool]:
        """Waits for `seconds`. Returns `False` earlier if the attempt is about to reach its time limit."""
        until, reserve = time.monotonic() + seconds, margin(self._task.lease)
        while (now := time.monotonic()) < until:
            if now >= self._safe_until:
                length = yield from self._extend(reserve)
                if length is not None and length < reserve * 1.5:
                    return False
                # Without an extension, the next try shows whether the lease is lost.
                self._safe_until = until if length is None else now + length - reserve
            yield Pause(max(min(until, self._safe_until) - time.monotonic(), 0))
        return True

    def _extend(self, limit: float) -> Flow[float | None]:
        try:
            [answer] = yield from attempts.extend(self._calls, [self._task], self._task.lease, limit)
        except Error:
            return None
        return None if isinstance(answer, Error) else answer.lease


def call(calls: Calls, task: Task, request: Request, deadline: float = math.inf) -> Flow[Answer]:
    """Sends a request of the function of `task`. Waits for capacity for a short time, at most until `deadline`."""
    end = min(time.monotonic() + min(calls.retry_for, WAIT_MAX), deadline)
    waiting, maybe_done = Waiting(calls, task), False
    for tries in itertools.count(1):
        try:
            return (yield from calls.call(request._replace(final_codes=NO_CAPACITY)))
        except Refused as refusal:
            maybe_done = refusal.maybe_done = maybe_done or refusal.maybe_done
            if refusal.code not in NO_CAPACITY:
                raise
            problem = refusal.problem
        rest = max(problem.retry_after or 0, pause(tries))
        if time.monotonic() + rest >= end or not (yield from waiting.pause(rest)):
            break
    error = OutcomeUnknown(str(problem)) if maybe_done else Unavailable(str(problem), problem.code)
    error.maybe_done, error._releases_task = maybe_done, True
    raise error


def refusal_in(error: BaseException | None, outer: Collection[int] = ()) -> Error | None:
    """Returns the error with which `call` has given up, if it is `error`, one of its causes, or in each member of a group."""
    seen = {*outer}
    while error is not None and id(error) not in seen:
        if isinstance(error, Error) and error._releases_task:
            return error
        seen.add(id(error))
        if isinstance(error, BaseExceptionGroup):
            found = [refusal_in(each, seen) for each in error.exceptions]
            if found and all(found):
                return found[0]
        error = error.__cause__
    return None

"""Requests that carry several items, each with an outcome of its own."""

import time
from collections.abc import Callable, Collection, Sequence
from typing import Any

from .calls import Answer, Flow, Pause, pause, pause_after_loss
from .errors import Error, OutcomeUnknown, Problem, Refused

BATCH_MAX = 100
"""Default limit of the server for the items in a request."""
BATCH_BYTES_MAX = 8 << 20


def send_items[T](
    items: Sequence[bytes],
    post: Callable[[bytes, float], Flow[Answer]],
    read: Callable[[dict[str, Any]], T],
    retry_for: float,
    final_codes: Collection[str] = (),
) -> Flow[list[T | Error]]:
    """Sends items, and for up to `retry_for` seconds repeats those that the server cannot accept for now.

    `post` sends the items, joined by commas, within a number of seconds. `read` converts the answer to an accepted item.
    An item that is answered with one of `final_codes` counts as refused.
    """
    until = time.monotonic() + retry_for
    results: dict[int, T | Error] = {}
    unsure: set[int] = set()
    waiting, tries = list(range(len(items))), 0
    while True:
        tries += 1
        answers = yield from _send_once([items[place] for place in waiting], post, until)
        again, rest = [], 0.0
        for place, (answer, maybe_done) in zip(waiting, answers, strict=True):
            if isinstance(answer, dict):
                results[place] = read(answer)
                continue
            error = results[place] = _error(answer, final_codes) if isinstance(answer, Problem) else answer
            if maybe_done or not error.definite:
                unsure.add(place)
            error.maybe_done = error.maybe_done or place in unsure
            if isinstance(answer, Problem) and not isinstance(error, Refused):
                again.append(place)
                named = answer.retry_after or 0
                rest = max(rest, pause_after_loss(tries, 1, named) if answer.is_unknown() else max(pause(tries), named))
        if not again or rest >= until - time.monotonic():
            return list(results.values())
        waiting = again
        if rest:
            yield Pause(rest)


def _error(problem: Problem, final_codes: Collection[str]) -> Error:
    return Refused(problem) if problem.code in final_codes else problem.as_error()


def _send_once(
    items: Sequence[bytes], post: Callable[[bytes, float], Flow[Answer]], until: float
) -> Flow[list[tuple[dict[str, Any] | Problem | Error, bool]]]:
    """Returns the answer to each item, and whether an earlier attempt may have had an effect."""
    try:
        answer = yield from post(b",".join(items), max(until - time.monotonic(), 0))
        results = answer.json()["results"]
    except Refused as refusal:
        if len(items) == 1 or refusal.problem.status not in (400, 404, 413, 429, 507):
            return [(refusal, refusal.maybe_done)] * len(items)
        # The server may accept smaller requests, and one item must not fail the others.
        half = len(items) // 2
        halves = (yield from _send_once(items[:half], post, until)) + (yield from _send_once(items[half:], post, until))
        return [(result, maybe_done or refusal.maybe_done) for result, maybe_done in halves]
    except Error as error:
        return [(error, error.maybe_done)] * len(items)
    if len(results) != len(items):
        return [(OutcomeUnknown(f"the server returned {len(results)} results for {len(items)} items"), True)] * len(items)
    return [(Problem.of(result) if "code" in result else result, answer.maybe_done) for result in results]


def fitting(items: Sequence[bytes]) -> Sequence[bytes]:
    """Returns the first items that fit in one request, at least one."""
    size = 0
    for count, item in enumerate(items[:BATCH_MAX]):
        size += len(item) + 1
        if size > BATCH_BYTES_MAX and count:
            return items[:count]
    return items[:BATCH_MAX]

"""The attempts that share a request: builds the request, and divides its answer. It does no input or output."""

import json
import re
import time
from collections.abc import Callable, Hashable
from typing import Any

from ..batching import BATCH_MAX
from ..calls import ANSWER_MIN, Answer, Attempt, Missed, Request, post
from ..errors import OutcomeUnknown, Problem

TASK_BYTES_MAX = 64 << 10
"""A larger task gets its own request, because it would delay the others."""
REQUEST_BYTES_MAX = 512 << 10
"""Half of the size that common proxies accept by default."""
ITEM_FIELD = re.compile(r"tasks\[(\d+)\]\.?(.*)", re.DOTALL)

LOST = Missed("the shared request ended without an answer", was_sent=True)

Reply = Answer | Missed | None
"""What a member receives. `None` means that its task was not created, and that it must send a request of its own."""


def destination(attempt: Attempt) -> Hashable:
    """Returns what the members of a group have in common. The headers include the token and the trace context."""
    return attempt.url, *(attempt.request.headers or {}).items()


class Capacity:
    """What a shared request can contain."""

    def __init__(self) -> None:
        """Assumes the default limit of the server."""
        self.tasks = BATCH_MAX
        """Halved each time a server or a proxy refuses a request as too large."""

    def admits(self, request: Request) -> bool:
        """Whether a request can be merged with others."""
        if not request.is_shareable or len(request.body or b"") > TASK_BYTES_MAX or self.tasks < 2:
            return False
        # This header has another meaning in a request with several tasks.
        return "idempotency-key" not in map(str.lower, request.headers or ())


class Member:
    """The attempt of one call."""

    def __init__(self, attempt: Attempt, deliver: Callable[[Reply], object], has_left: Callable[[], bool]) -> None:
        """The group calls `deliver` once. It omits the task if the caller has left before the request begins."""
        self.attempt, self.deliver, self.has_left = attempt, deliver, has_left
        self.body = attempt.request.body or b""
        self.until = time.monotonic() + attempt.timeout

    def alone(self) -> Attempt:
        """Returns the attempt with the time that it has left."""
        url, request, timeout = self.attempt
        return Attempt(url, request, max(self.until - time.monotonic(), min(timeout, ANSWER_MIN)))


class Group:
    """Attempts with the same `destination`, in the order of their calls."""

    def __init__(self, capacity: Capacity) -> None:
        """Has no member yet."""
        self.members: list[Member] = []
        self._capacity = capacity
        self._bytes = 0

    def add(self, member: Member) -> bool:
        """Adds a member. Returns whether the group is full."""
        self.members.append(member)
        self._bytes += len(member.body)
        return len(self.members) >= self._capacity.tasks or self._bytes > REQUEST_BYTES_MAX - TASK_BYTES_MAX

    def begin(self) -> Attempt | None:
        """Returns the shared attempt, unless all members have left. A member with time left after a timeout retries."""
        self.members = [member for member in self.members if not member.has_left()]
        if not self.members:
            return None
        first = min(self.members, key=lambda member: member.until).alone()
        body = b'{"tasks":[%b]}' % b",".join(member.body for member in self.members)
        return first._replace(request=post("tasks/batch", body, headers=first.request.headers))

    def end(self, reply: Reply) -> None:
        """Gives each member its part of the reply to the shared attempt."""
        replies = self._divide(reply) if isinstance(reply, Answer) else [reply] * len(self.members)
        for member, own in zip(self.members, replies, strict=True):
            member.deliver(own)

    def _divide(self, answer: Answer) -> list[Reply]:
        count = len(self.members)
        if answer.status < 300:
            try:
                return _items(answer.json(), count)
            except (OutcomeUnknown, ValueError, LookupError, TypeError, RecursionError) as error:
                return [Missed(f"invalid response to a shared request: {error!r}", was_sent=True)] * count
        problem = Problem.parse(answer.status, answer.body)
        if answer.status == 413 or (problem and problem.code == "batch_too_large"):
            self._capacity.tasks = min(self._capacity.tasks, count // 2)
        # One task can cause the refusal of a whole request. Status 503 is about the server.
        is_refusal = problem.definite and answer.status != 503 if problem else answer.status < 500
        return [None if is_refusal else answer] * count


def _items(members: dict[str, Any], count: int) -> list[Reply]:
    results = members["results"]
    if len(results) != count:
        raise ValueError(f"{len(results)} results for {count} tasks")
    for warning in members.get("warnings", ()):
        found = ITEM_FIELD.match(warning["field"])
        for result in [results[int(found[1])]] if found else results:
            if "task" in result:
                result["task"].setdefault("warnings", []).append(warning | {"field": found[2]} if found else warning)
    return [_item(result) for result in results]


def _item(result: dict[str, Any]) -> Reply:
    if "task" in result:
        return Answer(202, b"", parsed=result["task"])
    # Only the refusal of a single task has all members of an error, such as the field and the time for a retry.
    problem = Problem.of(result)
    return None if problem.definite else Answer(problem.status, json.dumps(result).encode())

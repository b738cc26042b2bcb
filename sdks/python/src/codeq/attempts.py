"""The calls of workers: claim tasks, extend leases, and report the outcomes of attempts."""

import asyncio
import json
import math
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote

from .batching import send_items
from .calls import MINIMAL, Answer, Calls, Flow, Request, post
from .convert import dump
from .errors import NO_CAPACITY, Error, OutcomeUnknown, Problem, Refused
from .logs import Piece
from .task import Task
from .version import USER_AGENT

CLAIM_MAX = 10
"""Limit of the tasks in a claim without a backlog. Workers therefore share a small burst of tasks."""
LARGE_CLAIM_MAX = 100
"""The server's limit for the tasks in a claim."""
CLAIM_RETRY = 2.0
"""Time in seconds for which a claim is tried at all servers before the worker reports an outage."""
REPORT_RETRY = 120.0
"""Time in seconds for which the worker tries to report an outcome. It is long because finished work would be lost."""
LOG_ANSWER = 2.0
"""Time in seconds that the server has to accept log lines."""
ERROR_MAX = 1 << 16
"""Highest value of the server's `limits.maxErrorBytes`. The server truncates longer errors too."""
LEASE_LOST = frozenset({"lease_lost", "not_in_progress", "not_owner", "task_not_found"})
"""The codes with which the server says that a worker no longer holds a task."""
STATE_MAX = 64 << 10
"""The server's limit for the names and values of a task's saved state, in bytes."""
STATE_TOO_LARGE = "state_too_large"
DRAINING = "worker_draining"
"""The code with which the server refuses the claims of a process that an operator drains."""


@dataclass(frozen=True)
class Extended:
    """An extended lease."""

    lease: float
    """The length in seconds, from now."""
    cancel_requested: bool

    @staticmethod
    def parse(members: dict[str, Any]) -> Extended:
        """Reads an extended lease from the members of a response."""
        return Extended(members["leaseMs"] / 1000, members.get("cancelRequested", False))


class Settled(NamedTuple):
    """What became of a task after the outcome of an attempt."""

    status: str
    """`COMPLETED`, `FAILED`, `requeued`, `dlq` or `cancelled`."""
    delay: float = 0
    """Time in seconds until the next attempt."""


class Report:
    """The outcome of an attempt, as the server expects it."""

    def __init__(
        self,
        task: Task,
        *,
        result: bytes | None = None,
        error: str = "",
        retry: bool = False,
        delay: float | None = None,
        artifacts: Sequence[dict[str, str]] = (),
    ) -> None:
        """With `result`, the task is completed. Otherwise it fails with `error`, and is retried if `retry` is set."""
        self.task_id = task.id
        self.error: str | None = None
        self.is_retry = retry
        self.delay = delay
        self.cause: dict[str, str] = {}
        """The members that describe the exception of a failed attempt."""
        self.maybe_done = False
        """Whether an earlier request with this report may have had an effect."""
        self._result = result
        head = b'{"taskId":%b,"leaseToken":%b' % (dump(task.id), dump(task.lease_token))
        if artifacts:
            head += b',"artifacts":%b' % dump(artifacts)
        if result is not None:
            self.text = b'%b,"status":"COMPLETED","result":%b}' % (head, result)
            return
        # The server refuses a blank reason. The name of a file that is not UTF-8 contains surrogates.
        self.error = error[:ERROR_MAX].encode(errors="backslashreplace").decode() if error.strip() else "no reason given"
        members: dict[str, object] = {"status": "FAILED", "error": self.error}
        if retry:
            members["retryable"] = True
        if delay is not None:
            members["delaySeconds"] = delay
        self.text = b"%b,%b" % (head, dump(members)[1:])

    def add_cause(self, members: dict[str, str]) -> None:
        """Adds the type and the stack of the exception that has ended the attempt."""
        self.cause = members
        self.text = b"%b,%b" % (self.text[:-1], dump(members)[1:])

    @property
    def result(self) -> Any:
        """The result of the task, parsed."""
        return None if self._result is None else json.loads(self._result)


@dataclass(frozen=True)
class Claimant:
    """What a worker says about itself in each claim."""

    instance: str
    slots: int
    lease: float
    header: str
    """The value of the header `Codeq-Worker`."""
    order: str = "priority"
    """How the server chooses between queues: by the priority and the age of their tasks, or with `request` as listed."""
    free_slots: int | None = None
    """The number of tasks that start at once, if the worker prefetches others."""


def claim(
    calls: Calls, claimant: Claimant, queues: Sequence[str], *, count: int, wait: float, stop: asyncio.Event
) -> Flow[list[Task]]:
    """Claims up to `count` tasks; waits up to `wait` seconds for the first one. No attempt begins after `stop`."""
    members: dict[str, object] = {"commands": queues, "count": count, "waitSeconds": wait}
    members |= {"leaseSeconds": claimant.lease, "instance": claimant.instance}
    if len(queues) > 1:
        members["order"] = claimant.order
    if claimant.free_slots is not None:
        members["freeSlots"] = claimant.free_slots
    headers = {"User-Agent": f"{USER_AGENT} slots/{claimant.slots}", "Codeq-Worker": claimant.header}
    request = post(
        "tasks/claim/batch",
        dump(members),
        is_idempotent=False,
        wait=wait,
        headers=headers,
        is_urgent=True,
        is_withdrawn=stop.is_set,
    )
    answer = yield from calls.call(request, CLAIM_RETRY, math.inf)
    return [Task.parse(task) for task in answer.json()["tasks"]] if answer.status == 200 else []


def extend(calls: Calls, tasks: Sequence[Task], lease: float, limit: float) -> Flow[list[Extended | Error]]:
    """Extends the leases of claimed tasks within `limit` seconds. Raises `Error` if the request as a whole fails."""
    until = time.monotonic() + limit
    answers = yield from _extend_once(calls, tasks, lease, limit)
    unknown = [place for place, answer in enumerate(answers) if isinstance(answer, OutcomeUnknown)]
    if unknown:
        # If this fails too, the next check of the leases repeats it.
        with suppress(Error):
            again = yield from _extend_once(calls, [tasks[place] for place in unknown], lease, until - time.monotonic())
            for place, answer in zip(unknown, again, strict=True):
                answers[place] = answer
    return answers


def _extend_once(calls: Calls, tasks: Sequence[Task], lease: float, limit: float) -> Flow[list[Extended | Error]]:
    beats = [{"taskId": task.id, "leaseToken": task.lease_token, "extendSeconds": lease} for task in tasks]
    answer = yield from calls.call(post("tasks/batch/heartbeat", dump({"heartbeats": beats}), is_urgent=True), limit / 2, limit)
    items = answer.json()["results"]
    if len(items) != len(tasks):
        raise OutcomeUnknown(f"the server returned {len(items)} results for {len(tasks)} leases")
    return [Extended.parse(item) if item.get("ok") else Problem.of(item).as_error() for item in items]


def progress(calls: Calls, task: Task, percent: float, text: str) -> Flow[bool]:
    """Records the progress of a claimed task, and returns whether a client has cancelled it. Its lease keeps its length."""
    members = {"leaseToken": task.lease_token, "extendSeconds": task.lease, "progress": math.floor(percent), "progressText": text}
    answer = yield from calls.call(post(f"tasks/{quote(task.id, safe='')}/heartbeat", dump(members)))
    return bool(answer.json().get("cancelRequested"))


def save_request(task_id: str, lease_token: str | None, name: str, text: bytes) -> Request:
    """Returns the request that saves the JSON `text` in the state of a claimed task."""
    if (size := len(name.encode()) + len(text)) > STATE_MAX:
        # A server may close the connection before it has read a large body.
        raise Refused(Problem(413, STATE_TOO_LARGE, f"the value has {size} bytes, the limit is {STATE_MAX}", definite=True))
    body = b'{"leaseToken":%b,"state":{%b:%b}}' % (dump(lease_token), dump(name), text)
    return post(f"tasks/{quote(task_id, safe='')}/save", body)


def log(calls: Calls, task: Task, piece: Piece) -> Flow[None]:
    """Stores a piece of the log of a claimed task. Never pauses, and repeats the call once after a lost answer."""
    body = dump({"leaseToken": task.lease_token, "text": piece.content.decode(), "offset": piece.offset})
    request = post(f"tasks/{quote(task.id, safe='')}/logs", body, is_urgent=True)
    try:
        yield from calls.call(request, 0, LOG_ANSWER)
    except OutcomeUnknown:
        yield from calls.call(request, 0, LOG_ANSWER)


def release(calls: Calls, task: Task, delay: float) -> Flow[None]:
    """Returns a claimed task without counting the attempt. Workers can get it after `delay` seconds."""
    body = dump({"leaseToken": task.lease_token, "delaySeconds": delay})
    yield from calls.call(post(f"tasks/{quote(task.id, safe='')}/abandon", body, is_urgent=True), REPORT_RETRY, math.inf)


def report(calls: Calls, reports: Sequence[Report]) -> Flow[list[Settled | Error]]:
    """Reports the outcomes of attempts and returns what became of each task. The caller repeats a refusal with `NO_CAPACITY`."""

    def send(items: bytes, seconds: float) -> Flow[Answer]:
        body = b'{"results":[%b]}' % items
        request = post("tasks/batch/results", body, headers=MINIMAL, is_urgent=True, final_codes=NO_CAPACITY)
        return calls.call(request, seconds, math.inf)

    def read(item: dict[str, Any]) -> Settled:
        return Settled(item["result"]["status"], item["result"].get("delayMs", 0) / 1000)

    results = yield from send_items([each.text for each in reports], send, read, REPORT_RETRY, NO_CAPACITY)
    for place, result in enumerate(results):
        if isinstance(result, Refused) and (result.maybe_done or reports[place].maybe_done):
            reports[place].maybe_done = True
            results[place] = yield from _settled(calls, reports[place], result)
    return results


def _settled(calls: Calls, sent: Report, refusal: Refused) -> Flow[Settled | Error]:
    """Finds out whether an earlier attempt to report, whose answer was lost, ended the task."""
    if refusal.code not in LEASE_LOST or sent.is_retry:
        return refusal
    try:
        request = Request("GET", f"/v1/codeq/tasks/{quote(sent.task_id, safe='')}/result", is_urgent=True)
        found = (yield from calls.call(request)).json()
    except Error as error:
        return refusal if isinstance(error, Refused) else error
    ended = Task.parse(found["task"], found["result"])
    is_own = ended.result == sent.result if sent.error is None else ended.error == sent.error
    return Settled("COMPLETED" if sent.error is None else "FAILED") if is_own else refusal

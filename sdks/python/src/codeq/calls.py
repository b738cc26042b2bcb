"""Calls to the server, without input and output.

A call is a *flow*: a generator that yields what to do next, an `Attempt` or a `Pause`, and receives the outcome. `transport` drives
flows, blocking or with asyncio, so the rules exist once.

| result of the attempt | idempotent request | other request |
|---|---|---|
| not sent, no connection | repeat, at another server first | same |
| server cannot accept it (429, 503, 507) | repeat after the time that the server named | same |
| sent, but no usable answer; 504 | repeat | fail with `OutcomeUnknown` |
| refused | fail with `Refused` | same |
"""

from __future__ import annotations

import json
import logging
import random
import time
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import quote, urlsplit

from .convert import dump
from .errors import Error, OutcomeUnknown, Problem, Refused, Unavailable
from .session import Sessions
from .task import NewTask, Task

T = TypeVar("T")

log = logging.getLogger("codeq")

PAUSES = (0.05, 2.0)
"""The first and the longest pause between two attempts, in seconds."""
SILENT = 1.0
"""Time in seconds for which a call is repeated before the reason is logged."""
WAIT_MAX = 30.0
"""Longest time in seconds that the server holds a request for a result."""
BATCH_MAX = 100
"""Default limit of the server for the items in a batch."""
BATCH_BYTES_MAX = 8 << 20


@dataclass(frozen=True)
class Request:
    """A request to any server of the cluster."""

    method: str
    path: str
    body: bytes | None = None
    is_idempotent: bool = True
    """Whether the request may be repeated although an earlier attempt may have had an effect."""
    wait: float = 0
    """Time in seconds for which the server may hold the request before it answers."""


@dataclass(frozen=True)
class Attempt:
    """Send `request` to `url` and wait up to `timeout` seconds for the answer."""

    url: str
    request: Request
    timeout: float


@dataclass(frozen=True)
class Pause:
    """Wait for a number of seconds."""

    seconds: float


@dataclass
class Answer:
    """The answer of a server."""

    status: int
    body: bytes
    maybe_done: bool = False
    """Whether an earlier attempt of the same call may have had an effect."""

    def json(self) -> Any:
        """Parses the body."""
        try:
            return json.loads(self.body)
        except ValueError as error:
            raise OutcomeUnknown(f"status {self.status}, invalid response body: {error}") from error


@dataclass(frozen=True)
class Missed:
    """An attempt without an answer. If `was_sent`, the request may have had an effect."""

    why: str
    was_sent: bool


Flow = Generator["Attempt | Pause", "Answer | Missed | None", T]


def pause(tries: int) -> float:
    """Returns the pause after `tries` failed attempts. It doubles up to the longest one; chance shortens it by up to half."""
    return float(min(PAUSES[0] * 2 ** min(tries - 1, 10), PAUSES[1]) * random.uniform(0.5, 1))


def read_endpoint(text: str) -> str:
    """Returns the URL of a server from `host:port` or a URL. Raises `ValueError` if it is neither."""
    url = (text if "://" in text else f"http://{text}").strip().rstrip("/")
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or " " in url:
        raise ValueError(f"invalid endpoint {text!r}; use host:port or an http:// or https:// URL")
    if parts.username is not None:
        raise ValueError("an endpoint cannot contain credentials; pass the token separately")
    return url


class Calls:
    """The calls that the SDK uses. Each method returns a flow."""

    def __init__(self, endpoints: Sequence[str], timeout: float, retry_for: float) -> None:
        """`timeout` limits one answer, `retry_for` all attempts of a call; both are in seconds."""
        self.endpoints = [read_endpoint(text) for text in endpoints]
        if not self.endpoints:
            raise ValueError("there is no endpoint; pass at least one server URL")
        self.timeout = timeout
        self.retry_for = retry_for
        self._sessions = Sessions()
        self._preferred = 0
        self._is_outage = False
        """Whether an outage was logged that has not ended yet."""

    def call(self, request: Request, retry_for: float | None = None) -> Flow[Answer]:
        """Sends a request until a server answers, the error is final or the time is over."""
        begun = time.monotonic()
        until = begun + (self.retry_for if retry_for is None else retry_for)
        count = len(self.endpoints)
        maybe_done, tries, said = False, 0, None
        while True:
            tries += 1
            place = self._preferred
            reply = yield Attempt(self.endpoints[place], request, self.timeout + request.wait)
            if isinstance(reply, Answer) and reply.status < 300:
                reply.maybe_done = maybe_done
                self._is_outage = False
                return reply
            problem = Problem.parse(reply.status, reply.body) if isinstance(reply, Answer) else None
            if problem and problem.is_final():
                refusal = Refused(problem)
                refusal.maybe_done = maybe_done
                raise refusal
            if problem:
                why, is_definite, said = str(problem), problem.definite, problem
            elif isinstance(reply, Missed):
                why, is_definite = reply.why, not reply.was_sent
            else:
                status = reply.status if reply else 0
                why, is_definite = f"{self.endpoints[place]}: status {status}, but the response is not from a codeq server", False
            maybe_done = maybe_done or not is_definite
            # Every server of the cluster would give the same answer to these.
            is_about_all = problem is not None and problem.status in (429, 507)
            if not is_about_all and self._preferred == place:
                self._preferred = (place + 1) % count
            left = until - time.monotonic()
            # Try the other servers before pausing.
            rest = 0.0 if tries < count and not is_about_all else max(pause(max(tries - count, 0) + 1), _named(problem))
            if (not is_definite and not request.is_idempotent) or (rest and rest >= left):
                error: Error = Unavailable(f"no server answers: {why}")
                if maybe_done:
                    error = OutcomeUnknown(why)
                elif said:
                    error = Unavailable(str(said), said.code)
                error.maybe_done = maybe_done
                raise error
            # Calls with a limit of their own belong to a worker, which logs outages itself.
            if rest and retry_for is None and not self._is_outage and time.monotonic() - begun > SILENT:
                self._is_outage = True
                log.warning("a call failed and is repeated for %.0f s: %s", left, why)
            if rest:
                yield Pause(rest)

    def post(self, path: str, body: bytes, retry_for: float | None = None) -> Flow[Answer]:
        """Sends an idempotent POST request."""
        # Every node accepts every request. `redirect=false` makes a node forward the request instead of redirecting the client.
        return self.call(Request("POST", f"{path}?redirect=false", body), retry_for)

    def create(self, task: NewTask) -> Flow[Task]:
        """Creates a task. The task gets an idempotency key, so repeating the request does not create a second one."""
        with self._sessions.keys() as keys:
            try:
                answer = yield from self.post("/v1/codeq/tasks", task.text if task.has_key else task.with_key(keys.issue(0)))
            except Error as error:
                if _is_settled(error):
                    keys.settle(0)
                raise
            created = Task.parse(answer.json())
            keys.settle(0)
            return created

    def create_many(self, tasks: Sequence[NewTask]) -> Flow[list[Task | Error]]:
        """Creates tasks in batches and returns a task or an error for each."""
        results: list[Task | Error] = []
        while len(results) < len(tasks):
            batch = tasks[len(results) : len(results) + BATCH_MAX]
            batch = batch[: len(fitting([task.text for task in batch]))]
            with self._sessions.keys() as keys:
                texts = [task.text if task.has_key else task.with_key(keys.issue(place)) for place, task in enumerate(batch)]
                for place, result in enumerate((yield from self._create_batch(texts))):
                    results.append(result)
                    if isinstance(result, Task) or _is_settled(result):
                        keys.settle(place)
        return results

    def _create_batch(self, tasks: Sequence[bytes]) -> Flow[list[Task | Error]]:
        until = time.monotonic() + self.retry_for
        results: dict[int, Task | Error] = {}
        waiting, tries = list(range(len(tasks))), 0
        unsure: set[int] = set()
        while waiting:
            tries += 1
            items = yield from self._create_once([tasks[place] for place in waiting], until - time.monotonic())
            again = []
            for place, item in zip(waiting, items, strict=True):
                result = item.problem.as_error() if isinstance(item, ItemProblem) else item
                if isinstance(item, ItemProblem):
                    again.append(place)
                    if item.maybe_done or not item.problem.definite:
                        unsure.add(place)
                # An earlier attempt may have created the task, whatever the last one says.
                is_unknown = place in unsure and isinstance(result, Error) and result.definite
                results[place] = OutcomeUnknown(str(result)) if is_unknown else result
            rest = max([pause(tries)] + [_named(item.problem) for item in items if isinstance(item, ItemProblem)])
            waiting = again
            if waiting and rest >= until - time.monotonic():
                break
            if waiting:
                yield Pause(rest)
        return [result for _, result in sorted(results.items())]

    def _create_once(self, tasks: Sequence[bytes], retry_for: float) -> Flow[list[Task | Error]]:
        try:
            answer = yield from self.post("/v1/codeq/tasks/batch", b'{"tasks":[' + b",".join(tasks) + b"]}", max(retry_for, 0))
            items = answer.json()["results"]
        except Refused as refusal:
            if len(tasks) == 1 or refusal.problem.status not in (400, 413):
                return [refusal] * len(tasks)
            # The server may accept smaller batches, and one task must not fail the others.
            half = len(tasks) // 2
            first = yield from self._create_once(tasks[:half], retry_for)
            return first + (yield from self._create_once(tasks[half:], retry_for))
        except Error as error:
            return [error] * len(tasks)
        if len(items) != len(tasks):
            return [OutcomeUnknown(f"the server returned {len(items)} results for {len(tasks)} tasks")] * len(tasks)
        return [Task.parse(item["task"]) if item.get("task") else _item_error(item, answer) for item in items]

    def task(self, task: str) -> Flow[Task]:
        """Reads a task."""
        answer = yield from self.call(Request("GET", f"/v1/codeq/tasks/{quote(task, safe='')}"))
        return Task.parse(answer.json())

    def ended(self, task: str, timeout: float | None) -> Flow[Task | None]:
        """Waits for the end of a task. Returns `None` after `timeout` seconds."""
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            left = WAIT_MAX if until is None else max(until - time.monotonic(), 0)
            wait = min(left, WAIT_MAX)
            path = f"/v1/codeq/tasks/{quote(task, safe='')}/result?waitSeconds={wait:.3f}"
            try:
                found = (yield from self.call(Request("GET", path, wait=wait))).json()
                return Task.parse(found["task"], found["result"])
            except Refused as refusal:
                if refusal.code != "result_not_found":
                    raise
            if until is not None and time.monotonic() >= until:
                return None

    def cancel(self, task: str, reason: str, force: bool) -> Flow[Task]:
        """Cancels a task."""
        body = dump({"reason": reason, "force": force})
        answer = yield from self.post(f"/v1/codeq/tasks/{quote(task, safe='')}/cancel", body)
        return Task.parse(answer.json())

    def claim(self, queues: Sequence[str], count: int, lease: float, wait: float, retry_for: float) -> Flow[list[Task]]:
        """Claims up to `count` tasks; waits up to `wait` seconds for the first one."""
        members: dict[str, object] = {"commands": queues, "count": count, "leaseSeconds": lease, "waitSeconds": wait}
        if len(queues) > 1:
            # By priority, so that no queue starves another one of the same priority.
            members["order"] = "priority"
        request = Request("POST", "/v1/codeq/tasks/claim/batch?redirect=false", dump(members), is_idempotent=False, wait=wait)
        answer = yield from self.call(request, retry_for)
        return [Task.parse(task) for task in answer.json()["tasks"]] if answer.status == 200 else []

    def extend_many(self, tasks: Sequence[Task], lease: float, retry_for: float) -> Flow[list[Extended | Error]]:
        """Extends the leases of claimed tasks in one request. Raises `Error` if the request as a whole fails."""
        beats = [{"taskId": task.id, "leaseToken": task.lease_token, "extendSeconds": lease} for task in tasks]
        answer = yield from self.post("/v1/codeq/tasks/batch/heartbeat", dump({"heartbeats": beats}), retry_for)
        items = answer.json()["results"]
        return [Extended.parse(item) if item.get("ok") else Problem.of(item).as_error() for item in items]

    def progress(self, task: Task, percent: int, text: str) -> Flow[None]:
        """Records the progress of a claimed task. Its lease keeps its length."""
        members = {"leaseToken": task.lease_token, "extendSeconds": task.lease, "progress": percent, "progressText": text}
        yield from self.post(f"/v1/codeq/tasks/{quote(task.id, safe='')}/heartbeat", dump(members))

    def release(self, task: Task, delay: float = 0) -> Flow[str]:
        """Returns a claimed task without counting the attempt. Workers can get it after `delay` seconds.

        Returns `requeued` or `cancelled`.
        """
        body = dump({"leaseToken": task.lease_token, "delaySeconds": delay})
        answer = yield from self.post(f"/v1/codeq/tasks/{quote(task.id, safe='')}/abandon", body)
        return str(answer.json()["status"])

    def report(self, reports: Sequence[Report], retry_for: float) -> Flow[list[Settled | Error]]:
        """Reports the outcomes of attempts and returns what became of each task."""
        until = time.monotonic() + retry_for
        results: dict[int, Settled | Error] = {}
        waiting, tries, maybe_done = list(range(len(reports))), 0, False
        while waiting:
            tries += 1
            items = yield from self._report_once([reports[place] for place in waiting], until - time.monotonic())
            again = []
            for place, item in zip(waiting, items, strict=True):
                results[place] = item
                if isinstance(item, ItemProblem):
                    maybe_done = maybe_done or not item.problem.definite
                    again.append(place)
                elif isinstance(item, Refused) and (maybe_done or item.maybe_done):
                    results[place] = yield from self._settled(reports[place], item)
            waiting = again
            rest = pause(tries)
            if waiting and rest >= until - time.monotonic():
                break
            if waiting:
                yield Pause(rest)
        return [item.problem.as_error() if isinstance(item, ItemProblem) else item for _, item in sorted(results.items())]

    def _report_once(self, reports: Sequence[Report], retry_for: float) -> Flow[list[Settled | Error]]:
        body = b'{"results":[' + b",".join(report.text for report in reports) + b"]}"
        try:
            answer = yield from self.post("/v1/codeq/tasks/batch/results", body, max(retry_for, 0))
            items = answer.json()["results"]
        except Refused as refusal:
            if len(reports) == 1 or refusal.problem.status not in (400, 404, 413):
                return [refusal] * len(reports)
            # One report must not fail the others.
            half = len(reports) // 2
            first = yield from self._report_once(reports[:half], retry_for)
            return first + (yield from self._report_once(reports[half:], retry_for))
        except Error as error:
            return [error] * len(reports)
        results: list[Settled | Error] = []
        for item in items:
            if item.get("result"):
                results.append(Settled(item["result"]["status"], item["result"].get("delayMs", 0) / 1000))
                continue
            results.append(_item_error(item, answer))
        return results

    def _settled(self, report: Report, refusal: Refused) -> Flow[Settled | Error]:
        """Finds out whether an earlier attempt to report, whose answer was lost, ended the task."""
        if refusal.code not in LEASE_LOST or report.is_retry:
            return refusal
        try:
            ended = yield from self.ended(report.task.id, 0)
        except Error as error:
            return error
        is_own = ended is not None and (ended.result == report.result if report.error is None else ended.error == report.error)
        return Settled("COMPLETED" if report.error is None else "FAILED") if is_own else refusal


LEASE_LOST = frozenset({"lease_lost", "not_in_progress", "not_owner", "task_not_found"})
"""The codes with which the server says that a worker no longer holds a task."""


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


@dataclass(frozen=True)
class Settled:
    """What became of a task after the outcome of an attempt."""

    status: str
    """`COMPLETED`, `FAILED`, `requeued`, `dlq` or `cancelled`."""
    delay: float = 0
    """Time in seconds until the next attempt."""


class Report:
    """The outcome of an attempt, as the server expects it."""

    def __init__(
        self, task: Task, result: bytes | None = None, error: str = "", retry: bool = False, delay: float | None = None
    ) -> None:
        """With `result`, the task is completed. Otherwise it fails with `error`, and is retried if `retry` is set."""
        self.task = task
        # The server refuses a blank reason.
        self.error = None if result is not None else error if error.strip() else "no reason given"
        self.is_retry = retry
        self._result = result
        members: dict[str, object] = {"taskId": task.id, "leaseToken": task.lease_token}
        if result is not None:
            head = dump({**members, "status": "COMPLETED"})
            self.text = head[:-1] + b',"result":' + result + b"}"
            return
        members |= {"status": "FAILED", "error": self.error}
        if retry:
            members["retryable"] = True
        if delay is not None:
            members["delaySeconds"] = delay
        self.text = dump(members)

    @property
    def result(self) -> Any:
        """The result of the task, parsed."""
        return None if self._result is None else json.loads(self._result)


class ItemProblem(Error):
    """An item of a batch that the server could not accept for now. Callers of this module never see it."""

    def __init__(self, problem: Problem) -> None:
        """Keeps the problem of the item."""
        super().__init__(str(problem))
        self.problem = problem


def _item_error(item: dict[str, Any], answer: Answer) -> Error:
    problem = Problem.of(item)
    error = Refused(problem) if problem.is_final() else ItemProblem(problem)
    error.maybe_done = answer.maybe_done
    return error


def _is_settled(error: Error) -> bool:
    """Whether no attempt of a failed creation has had an effect."""
    return error.definite and not error.maybe_done


def _named(problem: Problem | None) -> float:
    """Returns the pause in seconds that a server asked for."""
    return (problem.retry_after or 0) if problem else 0


def fitting(items: Sequence[bytes]) -> Sequence[bytes]:
    """Returns the first items that fit in one request, at least one."""
    size = 0
    for count, item in enumerate(items[:BATCH_MAX]):
        size += len(item) + 1
        if size > BATCH_BYTES_MAX and count:
            return items[:count]
    return items[:BATCH_MAX]

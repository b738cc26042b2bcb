"""The calls that create tasks. Each task has an idempotency key, so a repeated request does not create a second one."""

import functools
import json
import logging
import secrets
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Any

from .batching import BATCH_MAX, fitting, send_items
from .calls import MINIMAL, Answer, Calls, Flow, post
from .convert import dump
from .errors import Error, OutcomeUnknown, Refused, Unavailable
from .hooks import Creation, Middleware
from .options import NewTask
from .session import Keys
from .task import Task
from .task_rules import with_field

log = logging.getLogger("codeq")

COPY_CODES = ("sequence_settled", "idempotency_conflict")
"""For the key of a session, these codes show that a copy of this process uses the same session."""
RENEWALS_MAX = 2
"""Number of new sessions for one creation. One is enough, unless the process is copied again meanwhile."""


def surrounded[T](middleware: Sequence[Middleware], tasks: list[NewTask], send: Callable[[Creation], Flow[T]]) -> Flow[T]:
    """Runs a creation inside the middleware."""
    creation = Creation(tasks)
    if not middleware:
        return (yield from _naming_field(creation, send))
    with ExitStack() as stack:
        for each in middleware:
            stack.enter_context(each.around_create(creation))
        return (yield from _naming_field(creation, send))
    raise RuntimeError("a middleware has suppressed the error of a creation")


def _naming_field[T](creation: Creation, send: Callable[[Creation], Flow[T]]) -> Flow[T]:
    try:
        return (yield from send(creation))
    except Refused as refusal:
        if (named := with_field(refusal, creation.tasks)) is refusal:
            raise
        raise named from None


def create(calls: Calls, creation: Creation, renewals: int = RENEWALS_MAX) -> Flow[Task]:
    """Creates one task."""
    [task] = creation.tasks
    text = _text(task)
    try:
        with calls.nodes.sessions.keys() as keys:
            request = post("tasks", _with_key(task, text, keys, 0), headers=MINIMAL | creation.headers, is_shareable=True)
            try:
                answer = yield from calls.call(request)
            except Error as error:
                if _settles(task, error):
                    keys.settle(0)
                raise
            created = _created(answer.json(), text)
            keys.settle(0)
    except Refused as refusal:
        if _shows_copy(task, refusal):
            if refusal.maybe_done:
                raise _unknown(refusal) from refusal
            if renewals:
                return (yield from create(calls, creation, renewals - 1))
        raise
    creation.created.append(created)
    for warning in created.warnings:
        _warn_once(created.queue, warning.field, warning.detail)
    return created


def create_many(calls: Calls, creation: Creation) -> Flow[list[Task | Error]]:
    """Creates tasks in few requests and returns a task or an error for each. Raises if no server answers the first one."""

    def send(items: bytes, seconds: float) -> Flow[Answer]:
        request = post("tasks/batch", b'{"tasks":[%b]}' % items, headers=MINIMAL | creation.headers)
        answer = yield from calls.call(request, seconds, seconds if calls.retry_for else None)
        if b'"warnings"' in answer.body:
            for warning in answer.json().get("warnings", ()):
                _warn_once(tasks[0].queue, warning["field"].rpartition(".")[2], warning["detail"])
        return answer

    def send_tasks(places: Sequence[int]) -> Flow[list[Task | Error]]:
        answers: dict[int, Task | Error] = {}
        for _ in range(1 + RENEWALS_MAX):
            with calls.nodes.sessions.keys() as keys:
                items = [_with_key(tasks[place], texts[place], keys, place) for place in places]
                found = yield from send_items(items, send, lambda item: item["task"], calls.retry_for)
                for place, each in zip(places, found, strict=True):
                    answers[place] = each if isinstance(each, Error) else _created(each, texts[place])
                    if _settles(tasks[place], answers[place]):
                        keys.settle(place)
            places = [place for place in keys.unsettled if _had_no_effect(answers[place])]
            if not places:
                break
        return list(answers.values())

    tasks = creation.tasks
    texts = [_text(task) for task in tasks]
    results: list[Task | Error] = []
    while (start := len(results)) < len(tasks):
        answers = yield from send_tasks(range(start, start + len(fitting(texts[start : start + BATCH_MAX]))))
        # An earlier attempt may have created the task, whatever the last one says.
        results += [_unknown(each) if isinstance(each, Error) and each.definite and each.maybe_done else each for each in answers]
        first = answers[0]
        if isinstance(first, Error) and all(map(_is_unanswered, answers)):
            if start == 0:
                raise first
            results += [Unavailable(f"not sent, because an earlier request failed: {first}")] * (len(tasks) - len(results))
    results = [with_field(each, [task]) if isinstance(each, Refused) else each for each, task in zip(results, tasks, strict=True)]
    creation.created += [result for result in results if isinstance(result, Task)]
    if errors := [result for result in results if isinstance(result, Error)]:
        log.error("the creation of %d of %d tasks failed; the first error: %s", len(errors), len(results), errors[0])
    return results


def _text(task: NewTask) -> bytes:
    members = task.members()
    if not members.get("idempotencyKey"):
        members.pop("idempotencyKey", None)
        if "idempotencyMode" in members:
            members["idempotencyKey"] = secrets.token_hex(16)  # The keys of sessions have no mode.
            if (mode := members["idempotencyMode"]) != "window":
                _warn_of_missing_key(task.queue, str(mode))
    return dump(members)


def _created(members: dict[str, Any], sent: bytes) -> Task:
    """Reads the task of an answer. If it has no payload, it has that of the request, in the form in which a worker gets it."""
    if "payload" not in members:
        members["payload"] = json.loads(sent.decode())["payload"]
    return Task.parse(members)


def _with_key(task: NewTask, text: bytes, keys: Keys, place: int) -> bytes:
    member = _session_member(task)
    return b'%b,"%b":"%b"}' % (text[:-1], member, keys.issue(place).encode()) if member else text


def _session_member(task: NewTask) -> bytes | None:
    """Returns the member of the request that carries the key of the session, if the task gets one."""
    mode = task.options.get("key_mode")
    if mode == "debounce":
        return b"sessionKey"  # Without it, a late copy of the request would replace a newer task.
    return None if mode or task.options.get("key") else b"idempotencyKey"


def _shows_copy(task: NewTask, error: Error) -> bool:
    return error.code in COPY_CODES and _session_member(task) is not None


def _settles(task: NewTask, answer: Task | Error) -> bool:
    """Whether the session can continue after this answer."""
    return isinstance(answer, Task) or (_had_no_effect(answer) and not _shows_copy(task, answer))


def _had_no_effect(answer: Task | Error) -> bool:
    return isinstance(answer, Error) and answer.definite and not answer.maybe_done


def _unknown(last: Error) -> Error:
    error = OutcomeUnknown(str(last))
    error.maybe_done = True
    return error


def _is_unanswered(result: Task | Error) -> bool:
    return isinstance(result, Error) and not isinstance(result, Refused) and result.code in (Unavailable.code, OutcomeUnknown.code)


@functools.lru_cache(256)
def _warn_once(queue: str, field: str, detail: str) -> None:
    log.warning("the server changed %s of a task of the queue %s: %s", field, queue, detail)


@functools.lru_cache(256)
def _warn_of_missing_key(queue: str, mode: str) -> None:
    log.warning("key_mode %r has no effect without a key, so each call creates a task in the queue %s; pass key too", mode, queue)

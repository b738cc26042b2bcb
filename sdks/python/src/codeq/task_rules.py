"""The rules for the members of requests that every server has, whatever its settings.

The server decides. The test mode refuses with these rules, and the client uses them only to name the field in a refusal that has
none. `tests/test_test_servers.py` compares them with the real server. The checks take JSON values and raise `Refused`.
"""

import dataclasses
import json
import re
import time
from collections.abc import Callable, Iterable
from typing import Any, get_args

from .convert import dump
from .errors import Problem, Refused
from .options import QUEUE_NAME, KeyMode, NewTask
from .task import read_time

Json = dict[str, Any]

DAY = 86_400
POLICIES = ("fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter")
LABEL_NAME = re.compile(r"[A-Za-z0-9._/-]{1,128}")
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
WEBHOOK = re.compile(r"https?://[^/?#\\@\x00-\x20\x7f]+([/?#\\][^\x00-\x20\x7f]*)?")

_STRING = ("a string", lambda value: isinstance(value, str))
_NUMBER = ("a number", lambda value: type(value) in (int, float))
_INTEGER = ("an integer", lambda value: type(value) in (int, float) and value == int(value))
TYPES: dict[str, tuple[str, Callable[[Any], bool]]] = {
    **dict.fromkeys(["command", "idempotencyKey", "idempotencyMode", "orderingKey", "fairnessKey", "webhook"], _STRING),
    **dict.fromkeys(["delaySeconds", "expiresInSeconds", "attemptTimeoutSeconds"], _NUMBER),
    **dict.fromkeys(["priority", "maxAttempts"], _INTEGER),
}


def with_field(refusal: Refused, tasks: Iterable[NewTask]) -> Refused:
    """Returns a refusal that names the member of `tasks` with a wrong type. The server names only its place in the body."""
    if refusal.code != "invalid_body" or (refusal.problem.field or "").rpartition(".")[2] in TYPES:
        return refusal
    try:
        for task in tasks:
            _check_types(json.loads(dump(task.members(in_batch=True))), "")
    except Refused as named:
        field = ".".join(filter(None, [refusal.problem.field, named.problem.field]))
        return Refused(dataclasses.replace(refusal.problem, text=named.problem.text, field=field))
    return refusal


def check_batch(body: Json) -> None:
    """Checks a new batch, or the tasks that a request adds to one."""
    _check_labels(body.get("labels"), "")
    tasks = {f"tasks[{place}].": task for place, task in enumerate(body["tasks"])}
    for prefix, task in (tasks | {f"callbacks.{when}.": task for when, task in body.get("callbacks", {}).items()}).items():
        check_task(task, prefix)
        _require(not task.get("idempotencyKey"), f"{prefix}idempotencyKey", "be omitted: a batch creates each of its tasks once")


def check_task(task: Json, prefix: str = "") -> None:
    """Checks a new task. `prefix` is its path in the request."""
    _check_types(task, prefix)

    def require(condition: object, field: str, rule: str, code: str = "invalid_field") -> None:
        _require(condition, prefix + field, rule, code)

    rule = "have 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'"
    require(QUEUE_NAME.fullmatch(task["command"]), "command", rule, "invalid_command")
    require(task.get("delaySeconds", 0) >= 0, "delaySeconds", "be at least 0", "invalid_delay")
    if webhook := task.get("webhook"):
        rule = "be an http or https URL with a host, without user information, and at most 2048 bytes long"
        require(WEBHOOK.fullmatch(webhook) and len(webhook.encode()) <= 2048, "webhook", rule, "invalid_webhook_url")
    key, mode = task.get("idempotencyKey", ""), task.get("idempotencyMode") or "window"
    require(len(key.encode()) <= 256, "idempotencyKey", "have at most 256 bytes", "invalid_idempotency_key")
    require(mode in get_args(KeyMode), "idempotencyMode", f"be one of {', '.join(get_args(KeyMode))}")
    require(mode == "window" or key.strip(), "idempotencyMode", "have an idempotencyKey")
    if mode == "debounce":
        require(task.get("orderingKey", "") in ("", key), "orderingKey", "be omitted: a debounced task is ordered by its key")
    for field in ("orderingKey", "fairnessKey"):
        require(_is_short_text(task.get(field, "")), field, "have at most 128 bytes and no control characters")
    require(1 <= task.get("attemptTimeoutSeconds", 1) <= 30 * DAY, "attemptTimeoutSeconds", "be between 1 second and 30 days")
    _check_expiry(task, prefix)
    _check_backoff(task.get("retry", {}), f"{prefix}retry")
    _check_labels(task.get("labels"), prefix)


def check_progress(heartbeat: Json) -> None:
    """Checks a progress report."""
    _require(isinstance(heartbeat["progressText"], str | None), "progressText", "be a string", "invalid_body")
    _require(0 <= heartbeat["progress"] <= 100, "progress", "be between 0 and 100")


def _check_types(task: Json, prefix: str) -> None:
    for field, (kind, accepts) in TYPES.items():
        if field in task:
            _require(accepts(task[field]), prefix + field, f"be {kind}, not {task[field]!r}", "invalid_body")


def _check_expiry(task: Json, prefix: str) -> None:
    def from_now(field: str, relative: str) -> float:
        return read_time(task[field]).timestamp() - time.time() if field in task else float(task.get(relative, 0))

    if field := next((name for name in ("expiresAt", "expiresInSeconds") if name in task), None):
        start, expiry = max(from_now("runAt", "delaySeconds"), 0), from_now("expiresAt", "expiresInSeconds")
        _require(start < expiry <= 3650 * DAY, prefix + field, "be after the task becomes ready, and within ten years")


def _check_backoff(backoff: Json, path: str) -> None:
    _require(backoff.get("policy", "fixed") in POLICIES, f"{path}.policy", f"be one of {', '.join(POLICIES)}")
    least = 0.001
    for name in ("baseSeconds", "maxSeconds"):
        length = backoff.get(name, 0)
        _require(type(length) in (int, float), path, f"have a number as {name}")
        _require(length == 0 or least <= length <= 7 * DAY, f"{path}.{name}", f"be 0, or between {least} and {7 * DAY} seconds")
        least = length or least


def _check_labels(labels: Json | None, prefix: str) -> None:
    are_valid = all(LABEL_NAME.fullmatch(name) and value and _is_short_text(value) for name, value in (labels or {}).items())
    rule = "have at most 16 names of 1 to 128 letters, digits and . _ - /, each with a string of 1 to 128 bytes"
    _require(are_valid and len(labels or ()) <= 16, f"{prefix}labels", rule)


def _is_short_text(value: object) -> bool:
    return isinstance(value, str) and len(value.encode()) <= 128 and not CONTROL.search(value)


def _require(condition: object, field: str, rule: str, code: str = "invalid_field") -> None:
    if not condition:
        raise Refused(Problem(400, code, f"{field} must {rule}", definite=True, field=field))

"""Cancels the tasks that Celery revokes. Workers remember a revocation only until they restart, and a delayed task reaches none."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Any

from celery.app.task import Context
from celery.backends.base import DisabledBackend
from kombu.compression import decompress
from kombu.serialization import loads, prepare_accept_content
from kombu.utils.functional import maybe_list

from ..app import Codeq
from ..creation import create_many
from ..errors import Refused
from ..hooks import Creation
from ..options import NewTask
from ..task import Task
from .messages import label_of, to_message, to_task
from .publishing import caller

log = logging.getLogger("codeq")

REVOKED = "revoked"
LIVE = ("DELAYED", "READY", "LEASED")
LONG_AGO = "2000-01-01T00:00:00+00:00"
PRIORITY_MAX = 9
SEARCHES_MAX = 4
"""Number of ids up to which the server searches for each. For more, the client reads the list of live tasks once."""


def cancel_revoked(client: Codeq) -> None:
    """Acts if the publication in progress is a revocation for all workers."""
    call = caller("celery.app.control", "broadcast")
    if not call or call["destination"] or call["pattern"]:
        return
    arguments = call["arguments"]
    if call["command"] == "revoke":
        tasks = _with_ids(client, {str(each) for each in maybe_list(arguments["task_id"]) or ()})
    elif call["command"] == "revoke_by_stamped_headers":
        tasks = _with_stamps(client, arguments["headers"])
    else:
        return
    app, notices = call["self"].app, []
    try:
        for task in tasks:
            if _cancel(client, task) and not _try_to_record(app, task):
                notices.append(_expired_copy(task))
    finally:
        # A repeated revocation does not find the cancelled tasks.
        if notices:
            client._transport.drive(create_many(client._calls, Creation(notices)))


def _with_ids(client: Codeq, ids: set[str]) -> Iterator[Task]:
    ids = ids - {""}
    labels = set(map(label_of, ids))
    if len(labels) > SEARCHES_MAX:
        found = {task.id for task in client.find(state=LIVE) if task.labels.get("celery.id", task.id) in labels}
    else:
        found = {task.id for label in labels for task in client.find(state=LIVE, labels={"celery.id": label})}
        found |= ids  # The call of another producer has the id of its task.
    for task_id in found:
        try:
            task = client.get(task_id)
        except Refused as refusal:
            if refusal.problem.status != 404:
                raise
        else:
            if task.state in LIVE and str(_request(task).get("id")) in ids:
                yield task


def _with_stamps(client: Codeq, headers: dict[str, Any] | list[str]) -> Iterator[Task]:
    # The command line passes `NAME=VALUE`.
    wanted = headers.items() if isinstance(headers, dict) else [each.partition("=")[::2] for each in headers]
    for name, values in wanted:
        for task in client.find(state=LIVE, payload_fields={"headers.stamped_headers": name}, with_data=True):
            own = maybe_list((_request(task).get("stamps") or {}).get(name)) or ()
            if any(value in own for value in maybe_list(values) or ()):
                yield task


def _request(task: Task) -> dict[str, Any]:
    """Returns what a backend needs of a call, or nothing for another task."""
    try:
        message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
    except ValueError:
        return {}
    return {**message["properties"], **message["headers"]}


def _cancel(client: Codeq, task: Task) -> bool:
    """Returns whether the task has ended without a worker."""
    try:
        # A worker that holds the task records its state. If it returns the task instead, the server ends it.
        return client.cancel(task.id, REVOKED).state == "CANCELLED"
    except Refused:
        if client.get(task.id).state in LIVE:
            raise
        return False


def _expired_copy(task: Task) -> NewTask:
    """Returns a call that no worker runs. The worker that discards it stores `REVOKED` and fails its chord."""
    message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
    if "bodyBase64" not in task.payload:
        message["body"] = message["body"].decode()
    message["headers"] |= {"eta": None, "expires": LONG_AGO}
    return to_task(task.queue, message, PRIORITY_MAX)


def _try_to_record(app: Any, task: Task) -> bool:
    if isinstance(app.backend, DisabledBackend):
        return False
    try:
        _record(app, task)
    except Exception as error:
        log.warning("a worker will record the revocation of task %s, because this process cannot: %r", task.id, error)
        return False
    return True


def _record(app: Any, task: Task) -> None:
    request = _request(task)
    if request.get("group"):  # The body has the chord that must fail.
        message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
        accept = prepare_accept_content(app.conf.accept_content)
        body = decompress(message["body"], request["compression"]) if request.get("compression") else message["body"]
        request |= loads(body, message["content-type"], message["content-encoding"], accept=accept)[2]
    app.backend.mark_as_revoked(request["id"], REVOKED, request=Context(request), store_result=not request.get("ignore_result"))

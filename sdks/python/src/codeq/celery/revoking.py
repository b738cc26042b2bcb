"""Cancels the tasks that Celery revokes. Workers remember a revocation only until they restart, and a delayed task reaches none."""

import logging
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from celery.backends.base import DisabledBackend
from kombu.utils.functional import maybe_list

from ..app import Codeq
from ..creation import create_many
from ..errors import Error, Refused
from ..hooks import Creation
from ..options import NewTask
from ..task import Task
from .ends import REVOKED, end_of, mark_as_recorded, record
from .lookup import LIVE, body_of, headers_of, tasks_of
from .messages import to_message, to_task
from .publishing import caller
from .values import Values

log = logging.getLogger("codeq")

LONG_AGO = "2000-01-01T00:00:00+00:00"
PRIORITY_MAX = 9


def bars_redrive() -> bool:
    """Whether the publication in progress revokes the body of a failed chord, which a redrive can still start."""
    return bool(caller("celery.backends.base", "_handle_group_chord_error") and caller("codeq.celery.backend", "_finish_chord"))


def cancel_revoked(client: Codeq, values: Values) -> None:
    """Acts if the publication in progress is a revocation for all workers."""
    call = caller("celery.app.control", "broadcast")
    if not call or call["destination"] or call["pattern"]:
        return
    arguments = call["arguments"]
    if call["command"] == "revoke":
        tasks = tasks_of(client, {str(each) for each in maybe_list(arguments["task_id"]) or ()} - {""}, LIVE, is_current=True)
    elif call["command"] == "revoke_by_stamped_headers":
        tasks = _with_stamps(client, arguments["headers"])
    else:
        return
    app, notices = call["self"].app, []
    try:
        for task in tasks:
            if ended := _cancel(client, task):
                if not _try_to_record(app, ended):
                    notices.append(_expired_copy(task))
                with suppress(Error):  # A worker then records it again, which changes no state.
                    mark_as_recorded(values, ended)
    finally:
        # A repeated revocation does not find the cancelled tasks.
        if notices:
            client._transport.drive(create_many(client._calls, Creation(notices)))


def _with_stamps(client: Codeq, headers: dict[str, Any] | list[str]) -> Iterator[Task]:
    # The command line passes `NAME=VALUE`.
    wanted = headers.items() if isinstance(headers, dict) else [each.partition("=")[::2] for each in headers]
    for name, values in wanted:
        for task in client.find(state=LIVE, payload_fields={"headers.stamped_headers": name}, with_data=True):
            own = maybe_list((headers_of(task).get("stamps") or {}).get(name)) or ()
            if any(value in own for value in maybe_list(values) or ()):
                yield task


def _cancel(client: Codeq, task: Task) -> Task | None:
    """Returns the task if it has ended without a worker."""
    try:
        # A worker that holds the task records its state. If it returns the task instead, the server ends it.
        task = client.cancel(task.id, REVOKED)
    except Refused:
        if client.get(task.id).state in LIVE:
            raise
        return None
    return task if task.state == "CANCELLED" else None


def _expired_copy(task: Task) -> NewTask:
    """Returns a call that no worker runs. A worker stores `REVOKED` for it, and fails its chord."""
    message = to_message(task.payload, task.id, task.queue, is_redelivered=False)
    if "bodyBase64" not in task.payload:
        message["body"] = message["body"].decode()
    message["headers"] |= {"eta": None, "expires": LONG_AGO}
    return to_task(task.queue, message, PRIORITY_MAX)


def _try_to_record(app: Any, task: Task) -> bool:
    if isinstance(app.backend, DisabledBackend) or not (end := end_of(task)):
        return False
    try:
        # Celery would send an unknown error callback as a task, with other arguments than it expects.
        if any(name not in app.tasks for name in _error_callbacks(body_of(app, task))):
            return False
        record(app, task, end, is_first=True)
    except Exception as error:
        log.warning("a worker will record the revocation of task %s, because this process cannot: %r", task.id, error)
        return False
    return True


def _error_callbacks(workflow: object) -> Iterator[str]:
    """Yields the names of the error callbacks of the later steps."""
    if isinstance(workflow, dict):
        yield from (each["task"] for each in maybe_list(workflow.get("link_error")) or ())
        workflow = [part for name, part in workflow.items() if name != "args"]
    for part in workflow if isinstance(workflow, list | tuple) else ():
        yield from _error_callbacks(part)

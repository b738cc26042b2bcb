"""Adds the delayed tasks at the server to `inspect scheduled`. With other brokers, workers hold them."""

import logging
from collections.abc import Iterator
from typing import Any

from celery.worker import control
from celery.worker.request import Request
from kombu.utils import json

from .messages import queue_of, to_message
from .transport import Message, Transport

log = logging.getLogger("codeq")

REPLY_BYTES_MAX = 256 << 10
"""Size of the tasks in a reply, which must fit into a message of a channel."""
TIMER_PRIORITY = 6
"""The priority of each task in the timer of a worker."""


def extend_command() -> None:
    """Replaces the command of remote control."""
    control.Panel.data.update(scheduled=_scheduled, dump_schedule=_scheduled)


def _scheduled(state: Any, **options: Any) -> list[Any]:
    found, size = list(control.scheduled(state, **options)), 0
    if isinstance(state.consumer.connection.transport, Transport):
        for request in _delayed(state):
            entry = {"eta": request.eta.isoformat(), "priority": TIMER_PRIORITY, "request": request.info()}
            if (size := size + len(json.dumps(entry))) > REPLY_BYTES_MAX:
                log.warning("inspect scheduled shows only %d tasks; `codeq task list --state DELAYED` has all", len(found))
                break
            found.append(entry)
    return found


def _delayed(state: Any) -> Iterator[Any]:
    consumer, client = state.consumer.task_consumer, state.consumer.connection.transport.producer
    level = logging.WARNING
    for queue in consumer.queues:
        # A list can take half of the second for which a client waits.
        if not consumer.channel._waiting(queue.name)[1]:
            continue
        for task in client.find(queue=queue_of(queue.name), state="DELAYED", order="queue", with_data=True):
            try:
                raw = to_message(task.payload, task.id, queue.name, is_redelivered=False)
                raw["headers"]["eta"] = raw["headers"].get("eta") or (task.run_at and task.run_at.isoformat())
                raw["properties"]["delivery_tag"] = 0
                message = Message(raw, channel=consumer.channel, accept=consumer.accept)
                yield Request(message, app=state.app, hostname=state.hostname)
            except Exception as error:
                log.log(level, "inspect scheduled omits all tasks that this worker cannot read, such as %s: %r", task.id, error)
                level = logging.DEBUG

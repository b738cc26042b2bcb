"""Carries fanout exchanges, remote control and events over the channels of the server.

A queue of such an exchange exists only in its process, as a position in a channel. It gets what is published after its binding.
"""

import logging
import math
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any

from celery import current_task
from celery._state import _get_active_apps

from ..calls import pause, post
from ..convert import dump
from ..errors import Error, OutcomeUnknown, Refused, Unavailable
from .identity import is_worker
from .messages import Raw, to_message, to_task
from .packing import send_packed, unpacked
from .publishing import caller
from .repeats import ANSWER_MAX
from .settings import Settings, with_advice
from .values import shortened

log = logging.getLogger("codeq")

READ_WAIT = 2.0
"""Time in seconds that a read waits at the server."""
REMEMBERED_MAX = 16_384
"""Number of messages whose repeats a reader recognises. The server keeps fewer."""
REFUSAL_PAUSE = 30.0
"""Time in seconds for which a worker omits requests after a refusal of its token, because the server throttles invalid tokens."""


def is_broadcast(exchange: str, kind: str) -> bool:
    """Whether the messages of an exchange go to processes that their publisher does not know."""
    is_of_events = exchange == "celeryev" or any(
        app.configured and app.conf.event_exchange == exchange for app in list(_get_active_apps())
    )
    return kind == "fanout" or exchange.endswith(".pidbox") or is_of_events


def channel_of(exchange: str, routing_key: str) -> str:
    """Returns the channel of a message or a binding. Each client of remote control has its own for the replies."""
    return shortened(f"{exchange}/{routing_key}" if exchange.startswith("reply.") and exchange.endswith(".pidbox") else exchange)


class Channels:
    """The calls of one connection. Without the permission to use channels, a worker warns and runs its tasks."""

    def __init__(self, settings: Settings) -> None:
        """Uses the producer's token."""
        self.client = settings.producer()
        self.client._calls.timeout = ANSWER_MAX
        self._has_warned = self._is_outage = False
        self._paused_until = -math.inf

    def publish(self, channel: str, message: Raw) -> None:
        """Publishes a message with an id, by which readers recognise a repeated request."""
        # Celery would repeat a heartbeat without end, and meanwhile neither enforce time limits nor stop.
        is_heartbeat = bool(caller("celery.worker.heartbeat", "_send"))

        def send(payload: Any) -> None:
            content = {"id": secrets.token_hex(8), "payload": payload}
            self.call("publish", 0 if is_heartbeat else None, channel=channel, message=content)

        try:
            send_packed(send, to_task(channel, message, 0).payload)
            self._is_outage = False
        except (Unavailable, OutcomeUnknown) as error:
            if not is_heartbeat:
                raise
            if not self._is_outage:
                log.warning("monitors get no heartbeats until a server accepts them again: %s", error)
            self._is_outage = True

    def call(self, route: str, retry_for: float | None = None, **fields: Any) -> dict[str, Any]:
        """Returns the members of the response, if there are any."""
        is_task = "task" in fields.get("message", {}).get("payload", ())
        is_optional = is_worker() and not current_task and not is_task
        if is_optional and time.monotonic() < self._paused_until:
            return {}
        request = post(f"channels/{route}", dump(fields), wait=fields.get("waitSeconds", 0), final_codes=["auth_throttled"])
        try:
            answer = self.client._transport.drive(self.client._calls.call(request, retry_for))
        except Refused as refusal:
            if refusal.problem.status not in (401, 403, 429) or not is_optional:
                raise with_advice(refusal, "token") from None
            self._paused_until = time.monotonic() + REFUSAL_PAUSE
            if not self._has_warned:
                remedy = "the transport option token is a producer's token"
                log.warning("remote control and events reach no process until %s: %s", remedy, refusal)
            self._has_warned = True
            return {}
        return dict(answer.json()) if answer.body else {}


@dataclass(frozen=True)
class Arrival:
    """Says that a subscription has a message."""

    subscription: Subscription


class Subscription:
    """The messages of a channel for one queue. It holds one response at a time, so a slow consumer falls behind at the server."""

    def __init__(self, channels: Channels, channel: str, queue: str) -> None:
        """Begins at the end of the channel."""
        self._channels, self._channel, self.queue = channels, channel, queue
        self._after = channels.call("read", channel=channel).get("next")
        self._messages: deque[Raw] = deque()
        self._seen: dict[str, None] = {}
        self._changed = threading.Condition()
        self._listener: threading.Thread | None = None

    def listen(self, notify: Callable[[list[Any]], None]) -> None:
        """Passes an `Arrival` for each message to `notify`, or the error that ends the reads."""
        with self._changed:
            if not self._listener:
                notify([Arrival(self)] * len(self._messages))
                self._listener = threading.Thread(
                    target=self._listen, args=[notify], name="codeq-channel", daemon=True, context=copy_context()
                )
                self._listener.start()

    def stop(self) -> None:
        """Stops listening. The thread ends with its read, whose messages a later read gets again."""
        # In a forked process, the thread does not exist and may have held the lock.
        if self._listener and self._listener.is_alive():
            with self._changed:
                self._listener = None
                self._changed.notify_all()
        self._listener = None

    def take(self) -> Raw | None:
        """Returns the next message. Without a listener, it asks the server."""
        if not self._listener and not self._messages:
            self._keep(self._read(0))
        with self._changed:
            if len(self._messages) == 1:
                self._changed.notify_all()
            return self._messages.popleft() if self._messages else None

    def _listen(self, notify: Callable[[list[Any]], None]) -> None:
        this, failures = threading.current_thread(), 0
        while self._listener is this:
            try:
                page = self._read(READ_WAIT)
            except Exception as error:
                if isinstance(error, Refused) or not isinstance(error, Error):
                    notify([error])
                    return
                page = {}  # The client has logged the outage.
            if failures := 0 if page else failures + 1:
                time.sleep(pause(failures))
            with self._changed:
                if self._listener is this:
                    notify([Arrival(self)] * self._keep(page))
                self._changed.wait_for(lambda: self._listener is not this or not self._messages)

    def _read(self, wait: float) -> dict[str, Any]:
        return self._channels.call("read", channel=self._channel, after=self._after, waitSeconds=wait)

    def _keep(self, page: dict[str, Any]) -> int:
        """Returns the number of new messages."""
        before, self._after = len(self._messages), page.get("next", self._after)
        if page.get("gap"):
            log.warning("messages of %s may be lost: this process has fallen behind, or the server has restarted", self._channel)
        for each in page.get("messages", ()):
            try:
                if each["id"] not in self._seen:
                    self._messages.append(to_message(unpacked(each["payload"]), each["id"], self.queue, is_redelivered=False))
                    self._seen[each["id"]] = None
            except (ValueError, TypeError, KeyError) as error:
                log.error("a message of %s is not from kombu, and is skipped: %r", self._channel, error)
            if len(self._seen) > REMEMBERED_MAX:
                del self._seen[next(iter(self._seen))]
        return len(self._messages) - before

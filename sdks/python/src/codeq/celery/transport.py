"""The transport and its channels. kombu's virtual transport supplies the exchanges, whose bindings exist only in this process."""

import dataclasses
import functools
import math
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from celery import current_app
from celery.exceptions import ImproperlyConfigured
from celery.worker import state as worker_state
from kombu.exceptions import ChannelError
from kombu.transport import virtual

from ..app import Codeq
from ..calls import Request, pause
from ..creation import create
from ..errors import OutcomeUnknown, Refused, Unavailable
from ..hooks import Creation
from ..options import NewTask
from ..routes.queues import Queue
from ..version import VERSION
from . import retries
from .broadcasts import Arrival, Channels, Subscription, channel_of, is_broadcast
from .ends import EXPIRED, REVOKED
from .fence import is_void
from .holder import Delivery, Holder
from .inbox import Inbox
from .messages import PLAIN_MAX, Raw, compressed, header_time, queue_of, to_task
from .publishing import caller, carries_workflow, continues_workflow, lease_of, reply_lifetime, running_request, wants_retries
from .revoking import bars_redrive, cancel_revoked
from .settings import Settings, with_advice
from .successors import create_successor
from .sweeper import Sweeper
from .threads import flush_log
from .values import Values


def reason_of_discard(headers: dict[str, Any]) -> str:
    """Returns why Celery has discarded a call."""
    expires = header_time(headers, "expires")
    return EXPIRED if expires and expires < datetime.now(UTC) else REVOKED


class Message(virtual.Message):
    """A message with its lease."""

    delivery: Delivery | None = None
    """A broadcast has none."""


class Channel(virtual.Channel):
    """Publishes messages as tasks, and consumes tasks as messages."""

    connection: Transport
    Message = Message
    body_encoding = None  # Leaves bodies as they are, for `messages`.
    from_transport_options = ("deadletter_queue",)

    def __init__(self, connection: Transport, **options: Any) -> None:
        """The thread that holds leases starts with the first use, so a producer has none."""
        super().__init__(connection, **options)
        self._holder: Holder | None = None
        self._sweeper: Sweeper | None = None
        self._receivers: dict[str, tuple[str, bool, Callable[[Any], object]]] = {}
        """The queue, `no_ack` and the callback of each consumer, by its tag."""
        self._unsettled: dict[int, Delivery] = {}
        """By delivery tag, from the oldest one."""

    @property
    def holder(self) -> Holder:
        """The claims and leases of the channel."""
        if self._holder is None:
            # A worker sets the prefetch count of its channel before it consumes.
            consumer = caller("celery.worker.consumer.tasks", "start").get("c")
            self._holder = Holder(self.connection.settings, self.connection.inbox, consumer)
            self._sweeper = consumer and Sweeper(consumer, self.connection.settings)
        return self._holder

    def close(self) -> None:
        """Returns the messages that are not acknowledged."""
        for queue, _, _ in self._receivers.values():
            for subscription in self._subscriptions(queue):
                subscription.stop()
        self._receivers.clear()
        if self._sweeper:
            self._sweeper.stop()
        if self._holder:
            self._holder.close()
        super().close()

    # Publishing

    def basic_publish(self, message: Raw, exchange: str, routing_key: str, **options: Any) -> None:
        """Broadcasts the message, or creates a task in each of its queues. Raises `LookupError` for a Celery task without one."""
        is_routed_task = exchange and "task" in message["headers"]
        if is_routed_task:
            self._declare_celery_queues(exchange)
        if self._is_broadcast(exchange):
            if exchange.endswith(".pidbox") and bars_redrive():
                return
            self._inplace_augment_message(message, exchange, routing_key)
            self.connection.broadcasts.publish(channel_of(exchange, routing_key), message)
            if exchange.endswith(".pidbox"):
                client = self.connection.repeating_producer
                cancel_revoked(client, Values(client, self.connection.settings.results_queue))
        elif is_routed_task and not self._lookup(exchange, routing_key):
            raise LookupError(f"no queue of task_queues is bound to the exchange {exchange!r} with the key {routing_key!r}")
        else:
            super().basic_publish(message, exchange, routing_key, **options)

    def _is_broadcast(self, exchange: str | None) -> bool:
        return is_broadcast(exchange, self.typeof(exchange).type) if exchange else False

    def _declare_celery_queues(self, exchange: str) -> None:
        """Adds the bindings of the application. With other brokers, a producer can rely on those that workers have declared."""
        for queue in list(current_app.amqp.queues.values()):
            for binding in queue.bindings or [queue]:
                if binding.exchange and binding.exchange.name == exchange:
                    if exchange not in self.state.exchanges:
                        binding.exchange(self).declare()
                    self.queue_bind(queue.name, exchange, binding.routing_key)

    def _put(self, queue: str, message: Raw, **_: Any) -> None:
        client = self.connection.producer
        # With other brokers, the queue of the replies expires.
        if "task" not in message["headers"] and (lifetime := reply_lifetime()):
            message["properties"]["expiration"] = str(round(lifetime * 1000))
        priority = self._get_message_priority(message, reverse=self.connection.settings.reverse_priorities)
        is_call = "task" in message["headers"]
        is_large = is_call and len(message["body"]) > PLAIN_MAX
        task = to_task(queue, compressed(message) if is_large and carries_workflow() else message, priority)
        if is_call and retries.keep(task, message["headers"], self.connection):
            return
        if is_call and continues_workflow():
            self.connection.create_successor(task, lease_of(running_request()))
        else:
            client._transport.drive(create(client._calls, Creation([task])))

    def _next_delivery_tag(self) -> int:
        return int(next(self._delivery_tags))

    # Queues

    def queue_bind(self, queue: str, exchange: str | None = None, routing_key: str = "", *args: Any, **options: Any) -> None:
        """The queue of a broadcast gets the messages from now on."""
        if exchange and self._is_broadcast(exchange):
            known, channel = self.connection.subscriptions.setdefault(queue, {}), channel_of(exchange, routing_key)
            if channel not in known:
                known[channel] = Subscription(self.connection.broadcasts, channel, queue)
        super().queue_bind(queue, exchange, routing_key, *args, **options)

    def queue_delete(self, queue: str, *args: Any, **options: Any) -> None:
        """Deletes the bindings and the messages of a queue."""
        super().queue_delete(queue, *args, **options)
        self.connection.declared.discard(queue)
        for subscription in self.connection.subscriptions.pop(queue, {}).values():
            subscription.stop()

    def _subscriptions(self, queue: str) -> list[Subscription]:
        return list(self.connection.subscriptions.get(queue, {}).values())

    def _has_tasks(self, queue: str) -> bool:
        """Whether a queue exists at the server. It does unless all its bindings are broadcasts."""
        return not self._subscriptions(queue) or not all(
            self._is_broadcast(each.exchange) for each in self.state.queue_bindings(queue)
        )

    def _new_queue(self, queue: str, **_: Any) -> None:
        self.connection.declared.add(queue)

    def _has_queue(self, queue: str, **_: Any) -> bool:
        """A queue begins at the server with its first task, so one that this connection has declared exists too."""
        if queue in self.connection.declared or not self._has_tasks(queue):
            return True
        return bool((found := self._queue(queue)) and found.enqueued_total)

    def _size(self, queue: str) -> int:
        return self._waiting(queue)[0]

    def _waiting(self, queue: str) -> tuple[int, int]:
        """Returns the numbers of ready and of delayed tasks."""
        found = self._queue(queue) if self._has_tasks(queue) else None
        return (found.ready, found.delayed + found.retrying) if found else (0, 0)

    def _queue(self, queue: str) -> Queue | None:
        try:
            return self.connection.producer.queues.get(queue_of(queue))
        except Refused as refusal:
            if refusal.problem.status != 404:
                raise
            return None

    def _purge(self, queue: str) -> int:
        if not any(self._waiting(queue)):
            return 0
        client = self.connection.producer
        operation, polls = client.queues.purge(queue_of(queue)), 0
        while operation.state == "RUNNING":
            polls += 1
            time.sleep(pause(polls))
            operation = client.operations.get(operation.id)
        if operation.state != "SUCCEEDED":
            raise ChannelError(f"the purge of {queue!r} has ended after {operation.changed} tasks: {operation.error or 'stopped'}")
        return operation.changed

    # Consuming

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        """Limits the messages of the channel that are not acknowledged."""
        self.holder.set_prefetch(prefetch_count)

    def basic_consume(self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any) -> None:
        """Starts to claim from a queue."""
        self._receivers[consumer_tag] = queue, no_ack, callback
        for subscription in self._subscriptions(queue):
            subscription.listen(self.connection.inbox.put)
        self._consume()

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stops claiming for a consumer. The messages that it has received keep their leases."""
        if receiver := self._receivers.pop(consumer_tag, None):
            if all(queue != receiver[0] for queue, _, _ in self._receivers.values()):
                for subscription in self._subscriptions(receiver[0]):
                    subscription.stop()
            self._consume()

    def _consume(self) -> None:
        queues = list(dict.fromkeys(queue for queue, _, _ in self._receivers.values() if self._has_tasks(queue)))
        if queues or self._holder:
            self.holder.consume(queues)
        if self._sweeper:
            self._sweeper.queues = queues

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        """Returns a message, or `None` if the queue is empty."""
        for subscription in self._subscriptions(queue):
            if message := self._next_broadcast(subscription):
                return message
        delivery = self.holder.get(queue) if self._has_tasks(queue) else None
        return self._open(delivery, no_ack) if delivery else None

    def deliver(self, delivery: Delivery) -> None:
        """Passes a message from the inbox to its consumer."""
        for queue, no_ack, callback in self._receivers.values():
            if queue == delivery.queue:
                callback(self._open(delivery, no_ack))
                if (
                    delivery.request is not None
                    and not delivery.is_watched
                    and delivery.request not in worker_state.reserved_requests
                ):
                    self.holder.note_parked(delivery)
                return
        self.holder.reject(delivery, requeue=True)

    def deliver_broadcast(self, subscription: Subscription) -> bool:
        """Passes the next message of a subscription to its consumer, if this channel has both."""
        for queue, _, callback in self._receivers.values():
            if subscription in self._subscriptions(queue) and (message := self._next_broadcast(subscription)):
                callback(message)
                return True
        return False

    def _next_broadcast(self, subscription: Subscription) -> Any:
        """Returns the next message whose routing key matches a binding. It has no lease, so it cannot be returned."""
        while raw := subscription.take():
            route = raw["properties"]["delivery_info"]
            if subscription.queue in self._lookup(route.get("exchange"), route.get("routing_key", "")):
                raw["properties"]["delivery_tag"] = self._next_delivery_tag()
                return Message(raw, channel=self)
        return None

    def _open(self, delivery: Delivery, no_ack: bool) -> Any:
        tag = delivery.message["properties"]["delivery_tag"] = self._next_delivery_tag()
        message = Message(delivery.message, channel=self)
        message.delivery = delivery
        self.holder.note_taken(delivery)
        if no_ack:
            self.holder.acknowledge(delivery)
        else:
            self._unsettled[tag] = delivery
        return message

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """Acknowledges a message, or with `multiple` all up to it."""
        for tag in [each for each in list(self._unsettled) if each <= delivery_tag] if multiple else [delivery_tag]:
            if not (delivery := self._unsettled.pop(tag, None)):
                continue
            headers = delivery.message["headers"]
            # Celery discards an expired or revoked task before it announces the task to `outcomes`.
            if self._sweeper and delivery.request is None and headers.get("id") in worker_state.revoked:
                self.holder.cancel(delivery, reason_of_discard(headers))
            else:
                self.holder.acknowledge(delivery)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        """Returns a message to its queue, or fails its task."""
        if delivery := self._unsettled.pop(delivery_tag, None):
            self.holder.reject(delivery, requeue=requeue)

    def basic_recover(self, requeue: bool = False) -> None:
        """Returns all messages that are not acknowledged to their queues."""
        for tag in list(self._unsettled):
            self.basic_reject(tag, requeue=True)


class Transport(virtual.Transport):
    """The value of Celery's setting `broker_transport` is `codeq.celery:Transport`."""

    Channel = Channel
    driver_type = driver_name = "codeq"
    can_parse_url = True
    connection_errors = (*virtual.Transport.connection_errors, Unavailable, OutcomeUnknown)
    implements = virtual.Transport.implements.extend(asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"]))

    def __init__(self, client: Any, **options: Any) -> None:
        """Reads the settings of the kombu connection `client`. Raises `ImproperlyConfigured`."""
        super().__init__(client, **options)
        if client.ssl:
            raise ImproperlyConfigured("broker_use_ssl does not apply to codeq; use codeqs:// and the transport option ssl_context")
        self.settings = Settings.read(client.alt or [client.hostname or ""], client.transport_options)
        self.repeating_producer = self.settings.producer()
        self.hasty_producer = dataclasses.replace(self.settings, retry_for=0).producer()
        self.patient_producer = self.settings.patient_producer()
        self._hub: Any = None
        self.broadcasts = Channels(self.settings)
        self.subscriptions: dict[str, dict[str, Subscription]] = {}
        """By queue and channel."""
        self.declared: set[str] = set()

    @property
    def producer(self) -> Codeq:
        """The client for the call in progress."""
        return self.hasty_producer if wants_retries() is False else self.repeating_producer

    def create_successor(self, task: NewTask, lease: str | None) -> None:
        """Creates a task that continues a workflow."""
        if not is_void(self.repeating_producer):
            create_successor(self.producer, Values(self.patient_producer, self.settings.results_queue), task, lease)

    @functools.cached_property
    def worker(self) -> Codeq:
        """The client with a worker's token."""
        return self.settings.worker()

    @functools.cached_property
    def inbox(self) -> Inbox[Delivery | Arrival | Exception]:
        """The messages of all channels."""
        return Inbox()

    def driver_version(self) -> str:
        """Returns the version of the SDK."""
        return VERSION

    def establish_connection(self) -> Any:
        """Checks that a server answers and accepts the token. Only a publication repeats this for `retry_for`."""
        client, request = self.producer, Request("GET", "/v1/codeq/whoami")
        limit = (self.client.connect_timeout or self.settings.retry_for) * len(self.settings.endpoints)
        try:
            client._transport.drive(client._calls.call(request) if wants_retries() else client._calls.call(request, 0, limit))
        except Refused as refusal:
            raise with_advice(refusal, "token") from None
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        """Closes the channels."""
        super().close_connection(connection)
        self.repeating_producer.close()
        self.hasty_producer.close()
        self.patient_producer.close()
        self.broadcasts.client.close()
        if worker := self.__dict__.pop("worker", None):
            worker.close()
        self.subscriptions.clear()
        if inbox := self.__dict__.pop("inbox", None):
            if self._hub:
                self._hub.remove(inbox.socket)
            inbox.close()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        """Delivers one message in each turn of the loop, so that the solo pool notices signals between tasks."""
        self._hub = loop
        loop.add_reader(self.inbox.socket, self._deliver_next, 0)

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Delivers one message. Raises `TimeoutError` after `timeout` seconds, and `Refused` if the server refuses claims."""
        until = time.monotonic() + (math.inf if timeout is None else timeout)
        while not self._deliver_next(until - time.monotonic()):
            if time.monotonic() >= until:
                raise TimeoutError("timed out")

    def _deliver_next(self, timeout: float | None) -> bool:
        flush_log()
        item = self.inbox.take(timeout)
        if isinstance(item, Exception):
            raise item
        if isinstance(item, Arrival):
            return any(channel.deliver_broadcast(item.subscription) for channel in self.channels)
        for channel in self.channels:
            if item and channel._holder is item.holder:
                channel.deliver(item)
                break
        return item is not None

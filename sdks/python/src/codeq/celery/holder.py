"""Claims the messages of a channel, and holds their leases until they end.

A thread with an event loop does this, because the solo pool runs tasks in the thread that drains the connection. All state belongs
to that loop; the public methods of `Holder` can be called from any thread.

A worker names its free slots in each claim. The server decides which additional tasks it may prefetch.

By default Celery acknowledges a task when it starts, so that it never runs twice. The holder keeps the lease nevertheless, to
report the outcome. It saves a mark in the task instead, and a worker that claims a marked task fails it without running it.
"""

import asyncio
import atexit
import logging
import math
import os
import re
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import closing, suppress
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any

from celery.platforms import EX_OK
from celery.worker import state as worker_state

from .. import attempts
from ..attempts import CLAIM_MAX, Claimant, Report
from ..calls import pause
from ..convert import dump
from ..errors import Error, Refused
from ..job import Job
from ..task import Task
from ..worker.identity import worker_header
from ..worker.leases import Held, Leases
from ..worker.reports import Reports
from ..worker.worker import CLAIM_END
from . import threads
from .ends import BY_WORKER
from .identity import name_and_slots, slots_of
from .inbox import Inbox
from .messages import Raw, end_countdown, queue_of, to_message
from .order import QueueOrder
from .settings import Settings, with_advice
from .starts import STARTED, Start

log = logging.getLogger("codeq")

CLAIM_WAIT = 1.0
"""Time in seconds that a claim waits at the server. A stop waits for its answer, and so does the first claim of a further queue."""
SPLIT_WAIT = 0.5
"""The same for the last claim of a round, if the queues are too many for one claim. The other claims do not wait."""
CLOSE_MAX = 10.0
"""Time in seconds for which the holder waits for its last reports. Leases that it could not end then expire."""
RETURNED = "celery.returned"
"""The name in the saved state of a task that a consumer has returned."""
RETRIED = re.compile("Retry (in|at) ")
"""Begins the error of an attempt that has ended with a retry."""


@dataclass(eq=False)
class Delivery:
    """A claimed message."""

    holder: Holder
    queue: str
    message: Raw
    held: Held
    start: Start
    request: Any = None
    """Celery's request, after a worker has received it."""
    has_own_strategy: bool = False
    """Whether the task runs outside of Celery's strategy, so that its start is unknown."""
    is_watched: bool = False
    """Whether `Holder.note` will get its outcome. Otherwise the acknowledgement completes it."""
    has_started: bool = False
    is_acknowledged: bool = False
    failure: Report | None = None
    """The outcome while Celery decides whether to acknowledge or to return the message."""
    is_noted: bool = False
    """Whether Celery has stored that failure."""
    crash: Report | None = None
    """The outcome if the task has ended with its process, and Celery returns the message. It uses an attempt."""
    before_close: Callable[[], object] | None = None
    """Is called if the channel closes while the function runs."""

    @property
    def task(self) -> Task:
        """The task of the message."""
        return self.held.job.task

    @property
    def was_lost(self) -> bool:
        """Whether an earlier attempt was acknowledged, and then lost with its worker. After a redrive, the error is another one."""
        return self.task.error == "LEASE_EXPIRED" and self.task.attempts > (self.task.saved_state or {}).get(STARTED, math.inf)

    @property
    def follows_failure(self) -> bool:
        """Whether the task was redriven, or an attempt has ended without an outcome."""
        # Version 0.5 has left a failed task for each retry.
        return bool(self.task.error and (self.task.attempts == 1 or not RETRIED.match(self.task.error)))

    def is_waiting(self) -> bool | None:
        """Whether the function is known not to have started. `None` until a worker has received the message."""
        return None if self.request is None else not (self.has_own_strategy or self.has_started)


class Holder:
    """The claims and leases of one channel."""

    def __init__(self, settings: Settings, inbox: Inbox[Any], consumer: Any = None) -> None:
        """Starts the thread. `inbox` gets the messages, and the error if claims are refused. `consumer` is that of a worker."""
        self._client, self._settings, self._inbox, self._consumer = settings.worker(), settings, inbox, consumer
        self._producer = consumer and settings.producer()
        self._process = os.getpid()
        self._leases, self._reports = Leases(self._client, settings.lease), Reports(self._client)
        self._open: dict[Delivery, None] = {}
        """The deliveries that have not ended, in the order of their claims."""
        self._prefetched: set[Delivery] = set()
        """The open deliveries that count against `_prefetch`."""
        self._prefetch = 0
        self._busy: set[Delivery] = set()
        """The open deliveries that have a slot of the pool, or are next in line for one."""
        self._changed = asyncio.Event()
        self._releasing = asyncio.Lock()
        """Messages return one after the other, so that they keep their order."""
        self._queues: Sequence[str] = ()
        self._claiming: tuple[asyncio.Task[None], asyncio.Event] | None = None
        self._calls: set[asyncio.Task[None]] = set()
        self._loop, self._is_closed = threads.Loop(), False
        self._context = copy_context()
        """The context of all requests. It can select the token, and a task may have changed its own before it is acknowledged."""
        self._join = threads.start(self._run)
        atexit.register(self.close)

    def consume(self, queues: Sequence[str]) -> None:
        """Claims from `queues` from now on, and returns the messages of other queues that wait in the inbox."""
        self._wait_for(self._consume(queues))

    def get(self, queue: str) -> Delivery | None:
        """Claims one message without waiting."""
        return self._wait_for(self._get(queue))

    def set_prefetch(self, count: int) -> None:
        """Limits the messages that are not acknowledged. With 0, only the inbox is limited, to `CLAIM_MAX` messages."""
        self._soon(self._set_prefetch, count)

    def note_taken(self, delivery: Delivery) -> None:
        """Notes that a message has left the inbox."""
        if not self._prefetch:
            self._soon(self._make_room, delivery)

    def note_parked(self, delivery: Delivery) -> None:
        """Notes that a worker keeps a message outside of its pool: for a rate limit, a time or a batch."""
        self._soon(self._free_slot, delivery)

    def note_start(self, delivery: Delivery, *, acknowledges: bool) -> None:
        """Notes that the function of a task starts."""
        delivery.has_started = True
        self._soon(self._note_start, delivery, acknowledges)

    def acknowledge(self, delivery: Delivery) -> None:
        """Ensures that a message is not delivered again."""
        if not delivery.is_acknowledged and delivery in self._open:
            self._soon(self._acknowledge, delivery)

    def note(self, delivery: Delivery, outcome: Report) -> None:
        """Records how the task of a message has ended."""
        self._soon(self._note, delivery, outcome)

    def cancel(self, delivery: Delivery, reason: str) -> None:
        """Ends the task of a message that Celery has revoked."""
        self._soon(self._end, delivery, lambda task: self._cancel(task, reason))

    def forget(self, delivery: Delivery) -> None:
        """Notes that another process has ended the lease."""
        self._soon(self._end, delivery, lambda _: asyncio.sleep(0))

    def reject(self, delivery: Delivery, *, requeue: bool) -> None:
        """Returns a message to its queue, or fails it."""
        self._soon(self._reject, delivery, requeue)

    def close(self) -> None:
        """Ends all leases and the thread. Does nothing in a forked process, where the leases still belong to the parent."""
        atexit.unregister(self.close)
        if self._is_running:
            for delivery in list(self._open):
                if delivery.before_close:
                    delivery.before_close()
            self._wait_for(self._close())
            self._soon(self._loop.stop)
            self._is_closed = True
            self._join(CLOSE_MAX)
            threads.flush_log()

    def _run(self) -> None:
        self._loop.run_forever()
        self._loop.close()
        self._client.close()
        if self._producer:
            self._producer.close()

    @property
    def _is_running(self) -> bool:
        return self._process == os.getpid() and not self._is_closed

    def _soon(self, action: Callable[..., None], *arguments: object) -> None:
        if self._is_running:
            with suppress(RuntimeError):  # Another thread has just closed the holder, which ended the delivery.
                self._loop.call_soon_threadsafe(action, *arguments, context=self._context)

    def _wait_for[T](self, work: Coroutine[Any, Any, T]) -> T | None:
        if not self._is_running:
            work.close()
            return None
        with closing(Inbox[asyncio.Task[T]]()) as ended:
            self._loop.call_soon_threadsafe(
                lambda: self._loop.create_task(work).add_done_callback(lambda call: ended.put([call])), context=self._context
            )
            call = ended.take(None)
        return call.result() if call else None

    # Claims

    def _set_prefetch(self, count: int) -> None:
        self._prefetch = count
        self._changed.set()

    def _make_room(self, delivery: Delivery) -> None:
        self._prefetched.discard(delivery)
        self._changed.set()

    def _free_slot(self, delivery: Delivery) -> None:
        if not delivery.has_started or delivery not in self._open:
            self._busy.discard(delivery)
            self._changed.set()

    async def _consume(self, queues: Sequence[str]) -> None:
        self._queues = queues
        if self._claiming and (not queues or self._claiming[0].done()):
            (claims, stop), self._claiming = self._claiming, None
            stop.set()
            self._changed.set()
            await asyncio.wait([claims], timeout=CLAIM_END)
            claims.cancel()
        self._return_unwanted()
        if queues and not self._claiming:
            stop = asyncio.Event()
            self._claiming = asyncio.create_task(self._keep_claiming(stop)), stop

    def _return_unwanted(self) -> None:
        for item in self._inbox.remove(
            lambda item: isinstance(item, Delivery) and item.holder is self and item.queue not in self._queues
        ):
            assert isinstance(item, Delivery)
            self._end(item, lambda task: self._release(task, was_delivered=False))

    async def _get(self, queue: str) -> Delivery | None:
        await self._finish_calls()  # A message that was just returned must be in its queue again.
        return next(iter(await self._claim([queue], 1, None, 0, asyncio.Event())), None)

    async def _keep_claiming(self, stop: asyncio.Event) -> None:
        queues, may_prefetch = None, True
        async with self._releasing:  # Messages that were just returned come first.
            failures = 0
        while not stop.is_set():
            self._changed.clear()
            room = min((self._prefetch or CLAIM_MAX) - len(self._prefetched), CLAIM_MAX)
            free = self._consumer and max(min(slots_of(self._consumer) - len(self._busy), room), 0)
            if room <= 0 or (free == 0 and not may_prefetch):
                await self._changed.wait()
                continue
            if queues is not self._queues:
                queues = self._queues
                order = QueueOrder(queues, self._settings.queue_order_strategy)
            try:
                wait = 0 if failures or free == 0 or not order.is_last else SPLIT_WAIT if order.is_split else CLAIM_WAIT
                deliveries = await self._claim(order.next, room, free, wait, stop)
                self._inbox.put([*deliveries])
                if queues is not self._queues:
                    self._return_unwanted()
                if deliveries or free != 0:
                    order.note({delivery.queue for delivery in deliveries})
                # A short answer shows that no task is ready, that the next one needs a free slot, or that they are large.
                may_prefetch = len(deliveries) == room
                if failures > 1:
                    log.info("a server accepts claims again")
                failures = 0
            except Exception as error:
                if isinstance(error, Refused) or not isinstance(error, Error):
                    self._give_up(error)
                    return
                # The connection stays open in an outage: Celery would drop its prefetched tasks, whose leases can still be valid.
                failures += 1
                if not stop.is_set():
                    if failures == 2:
                        log.warning("no server accepts claims: %s", error)
                    await asyncio.sleep(pause(failures))

    def _give_up(self, error: Exception) -> None:
        if isinstance(error, Refused) and error.code == attempts.DRAINING:
            log.warning("an operator drains this worker; it claims no more tasks, and ends when its running tasks have")
            worker_state.should_stop = EX_OK
        else:
            self._inbox.put([with_advice(error, "worker_token")])

    async def _claim(self, queues: Sequence[str], count: int, free: int | None, wait: float, stop: asyncio.Event) -> list[Delivery]:
        names, (instance, slots) = {queue_of(queue): queue for queue in queues}, name_and_slots(self._prefetch or CLAIM_MAX)
        claimant = Claimant(instance, slots, self._settings.lease, worker_header(slots), "request", free)
        flow = attempts.claim(self._client._calls, claimant, list(names), count=count, wait=wait, stop=stop)
        tasks = await self._client._transport.adrive(flow)
        held = (self._hold(task, names[task.queue], free is not None and place >= free) for place, task in enumerate(tasks))
        return [delivery for delivery in held if delivery]

    def _hold(self, task: Task, queue: str, is_prefetched: bool) -> Delivery | None:
        is_repeat = task.error == "LEASE_EXPIRED" or (task.attempts > 1 and not RETRIED.match(task.error or ""))
        try:
            message = to_message(task.payload, task.id, queue, is_redelivered=is_repeat or RETURNED in (task.saved_state or {}))
        except ValueError as error:
            log.error("task %s fails: %s", task.id, error)
            self._begin(task, self._report(Report(task, error=str(error))))
            return None
        end_countdown(message, task)
        now = time.monotonic()
        held = Held(Job(task, self._client), now, now, task.lease, Job.interrupt)
        delivery = Delivery(self, queue, message, held, Start(self._client, task, is_prefetched=is_prefetched))
        if self._consumer:
            delivery.start.defer_unless_begun(delivery.is_waiting)
            self._busy.add(delivery)
        self._open[delivery] = None
        self._prefetched.add(delivery)
        self._leases.add([delivery.held])
        return delivery

    def _note_start(self, delivery: Delivery, acknowledges: bool) -> None:
        if delivery in self._open:
            self._busy.add(delivery)
            delivery.start.begin(is_marked=acknowledges)
            delivery.held.limit_at = time.monotonic() + (delivery.task.attempt_timeout or math.inf)
            if acknowledges:
                self._acknowledge(delivery)

    # Ends

    def _acknowledge(self, delivery: Delivery) -> None:
        if delivery.is_acknowledged or delivery not in self._open:
            return
        delivery.is_acknowledged = True
        if delivery.is_noted or not delivery.is_watched:
            self._finish(delivery, delivery.failure or Report(delivery.task, result=b"{}"))
        else:
            self._make_room(delivery)

    def _note(self, delivery: Delivery, outcome: Report) -> None:
        if outcome.error is None or delivery.is_acknowledged:
            self._finish(delivery, outcome)
        else:
            delivery.failure, delivery.is_noted = outcome, True

    def _reject(self, delivery: Delivery, requeue: bool) -> None:
        if requeue and delivery.crash:
            self._finish(delivery, delivery.crash)
        elif requeue:
            self._end(delivery, lambda task: self._release(task, was_delivered=True))
        else:
            why = f"{BY_WORKER}has rejected the message, for example because it does not know the task; see its log"
            self._finish(delivery, delivery.failure or Report(delivery.task, error=why))

    async def _close(self) -> None:
        await self._consume([])
        for delivery in list(self._open):
            if delivery.is_acknowledged:
                self._finish(delivery, Report(delivery.task, error=f"{BY_WORKER}has stopped while the task ran"))
            else:
                self._reject(delivery, requeue=True)
        await self._finish_calls()
        if self._calls:
            log.error("the server has not confirmed the end of all tasks; their leases expire")
        self._leases.close()
        self._reports.close()
        left = asyncio.all_tasks() - {asyncio.current_task()}
        for call in left:
            call.cancel()
        await asyncio.gather(*left, return_exceptions=True)

    def _finish(self, delivery: Delivery, outcome: Report) -> None:
        self._end(delivery, lambda _: self._report(outcome))

    def _end(self, delivery: Delivery, call: Callable[[Task], Coroutine[Any, Any, None]]) -> None:
        """Ends a delivery with `call`, unless it has ended. The lease is extended until the server has answered."""
        if delivery in self._open:
            del self._open[delivery]
            self._make_room(delivery)
            self._free_slot(delivery)
            delivery.start.close()
            delivery.held.interrupt = None
            self._begin(delivery.task, call(delivery.task)).add_done_callback(lambda _: self._leases.remove(delivery.held))

    def _begin(self, task: Task, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        def on_done(call: asyncio.Task[None]) -> None:
            self._calls.discard(call)
            if not call.cancelled() and (error := call.exception()):
                log.error("task %s: the server has not recorded its state: %s", task.id, error)

        call = self._loop.create_task(work)
        self._calls.add(call)
        call.add_done_callback(on_done)
        return call

    async def _finish_calls(self) -> None:
        if self._calls:
            await asyncio.wait(self._calls, timeout=CLOSE_MAX)

    async def _report(self, outcome: Report) -> None:
        if isinstance(answer := await self._reports.send(outcome), Error):
            raise answer

    async def _cancel(self, task: Task, reason: str) -> None:
        try:
            await self._producer.acancel(task.id, reason)
        except Refused:  # The worker has no producer's token.
            await self._report(Report(task, error=reason))
        else:
            await self._release(task, was_delivered=False)

    async def _release(self, task: Task, *, was_delivered: bool) -> None:
        saved = self._begin(task, self._save(task, RETURNED, True)) if was_delivered else None
        async with self._releasing:
            if saved:
                await asyncio.wait([saved])
            await self._client._transport.adrive(attempts.release(self._client._calls, task, 0))

    async def _save(self, task: Task, name: str, value: object) -> None:
        request = attempts.save_request(task.id, task.lease_token, name, dump(value))
        await self._client._transport.adrive(self._client._calls.call(request))

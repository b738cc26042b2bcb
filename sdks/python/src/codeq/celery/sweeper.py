"""Records the ends that the server has decided in the queues of a worker, and creates postponed tasks.

All workers of a queue see the same ends. A value with a short life lets one of them record an end, and a second one marks it as
recorded. A third value holds the time up to which a queue is done, for the next worker that starts.
"""

import itertools
import logging
import threading
import time
from collections.abc import Iterator
from contextvars import copy_context
from datetime import datetime
from typing import Any

from celery import states

from ..calls import pause
from ..errors import Error, Refused
from ..options import timestamp
from ..task import Task, read_time
from ..worker.claims import QUEUES_MAX
from .ends import BY_WORKER, End, end_of, key_of, mark_as_recorded, record
from .lookup import headers_of, listed, read
from .messages import queue_of
from .settings import Settings, with_advice
from .successors import create_postponed
from .values import KEYS_MAX, Values

log = logging.getLogger("codeq")

INTERVAL = 1.0
"""Shortest pause between two rounds, in seconds."""
PAUSE_FACTOR = 9
"""How many times its own duration passes after a round that has found no work."""
SETTLE = 30.0
"""Time in seconds for which ends are listed again. The shards of a spread queue can show theirs out of order."""
TURN = 30.0
"""Time in seconds after which another worker records an end, if the first one has not."""


class Sweeper:
    """A thread in the main process of a worker. With gevent and eventlet it is a greenlet, like the tasks."""

    def __init__(self, consumer: Any, settings: Settings) -> None:
        """`consumer` is that of Celery's worker."""
        self._consumer, self._client = consumer, settings.producer()
        self._values = Values(self._client, settings.results_queue)
        self.queues: list[str] = []
        """The kombu queues of the worker."""
        self._swept: list[str] = []
        self._since: datetime | None = None
        """The ends up to this time are recorded in all of `_swept`."""
        self._next: tuple[float, datetime] | None = None
        """The next value of `_since`, and when it was seen."""
        self._recorded: set[str] = set()
        """The keys of later ends that are recorded."""
        self._is_stopped = False
        threading.Thread(target=self._run, name="codeq-sweeper", daemon=True, context=copy_context()).start()

    def stop(self) -> None:
        """Begins no further work."""
        self._is_stopped = True

    def _run(self) -> None:
        rest, problem = INTERVAL, ""
        while True:
            time.sleep(rest)
            if self._is_stopped:
                self._client.close()
                return
            begun, rest = time.monotonic(), INTERVAL
            try:
                count = self._sweep()
                if create_postponed(self._client, self._values):
                    rest = pause(1)
                elif not count:
                    rest = min(max(INTERVAL, (time.monotonic() - begun) * PAUSE_FACTOR), SETTLE)
                problem = ""
            except Exception as error:
                code = error.code if isinstance(error, Error) else repr(error)
                if code != problem and not self._is_stopped:
                    log.warning("callers do not learn of cancelled and dead tasks for now: %s", with_advice(error, "token"))
                problem, rest = code, SETTLE if isinstance(error, Refused) else INTERVAL

    def _sweep(self) -> int:
        """Returns the number of ends that it has recorded."""
        if (queues := sorted(map(queue_of, self.queues))) != self._swept:
            times = [each.value for each in self._values.read([f"swept/{queue}" for queue in queues])]
            self._since = min(read_time(str(each)) for each in times) if times and all(times) else None
            self._swept, self._next = queues, None
        begun, ended, latest, count, is_complete = time.monotonic(), self._ended(), self._since, 0, True
        while not self._is_stopped and (page := list(itertools.islice(ended, KEYS_MAX))):
            latest = max(filter(None, [latest, *(task.finished_at for task in page)]))
            unknown = [task for task in page if key_of(task) not in self._recorded]
            for task, stored in zip(unknown, self._values.read([key_of(task) for task in unknown]), strict=True):
                if stored.version or (not self._is_stopped and self._try_to_record(task)):
                    self._recorded.add(key_of(task))
                    count += 1
                else:
                    is_complete = False
        if is_complete and not self._is_stopped:
            self._advance(begun, latest)
        return count

    def _ended(self) -> Iterator[Task]:
        for first in range(0, len(self._swept), QUEUES_MAX):
            query = {"command": self._swept[first : first + QUEUES_MAX], "order": "-finished", "limit": KEYS_MAX}
            query["finishedAfter"] = self._since and timestamp(self._since)
            found = itertools.chain(
                listed(self._client, is_current=False, state=["CANCELLED", "DEAD"], **query),
                listed(self._client, is_current=False, state="FAILED", errorContains=BY_WORKER, **query),
            )
            yield from (task for task in found if end_of(task) and task.finished_at != self._since)

    def _advance(self, begun: float, latest: datetime | None) -> None:
        if self._next and begun >= self._next[0] + SETTLE:
            for queue in self._swept:
                self._values.put(f"swept/{queue}", timestamp(self._next[1]), None)
            self._since, self._next = self._next[1], None
            self._recorded.clear()
        if not self._next and latest and latest != self._since:
            self._next = time.monotonic(), latest

    def _try_to_record(self, found: Task) -> bool:
        key = key_of(found)
        turn = self._values.put(f"{key}/turn", "", TURN, final=True)
        if not turn.json()["created"]:
            return False
        if self._values.read([key])[0].version:
            return True
        # The task can have been redriven or deleted since.
        task = read(self._client, found.id)
        if task and key_of(task) == key and (end := end_of(task)):
            try:
                if record(self._consumer.app, task, end):
                    self._announce(task, end)
            except Exception:
                log.exception("cannot store the state of task %s; a worker tries again in %.0f s", task.id, TURN)
                return False
        mark_as_recorded(self._values, found)
        return True

    def _announce(self, task: Task, end: End) -> None:
        call = headers_of(task)["id"]
        log.info("call %s is %s, because task %s is %s: %s", call, end.state, task.id, task.state, task.error)
        if (events := self._consumer.event_dispatcher) and events.enabled:
            if end.state == states.REVOKED:
                events.send("task-revoked", uuid=call, terminated=False, signum=None, expired=task.error == "EXPIRED")
            else:
                events.send("task-failed", uuid=call, exception=repr(end.error), traceback=None)

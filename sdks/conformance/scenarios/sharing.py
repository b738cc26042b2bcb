"""Concurrent calls of `create` that share a request.

An SDK decides which calls share a request. So the runner sends rounds of calls until the proxy sees a shared request, and then
disturbs that request.
"""

import json
import threading
from collections.abc import Callable

from harness import LONGEST, PASS, Call, Json, Run, Treatment, expect, expect_equal, expect_timely, until

from .catalog import scenario
from .copies import Twin

ROUND = 20
"""Number of concurrent calls."""
SLOW = Treatment(delay=0.05)
"""Keeps a request under way while the other calls of its round begin."""
INVALID_QUEUE = "no spaces"


class Calls:
    """The calls of a new subject. The payload of each task contains the index of its call."""

    def __init__(self, run: Run, treat: Callable[[], Treatment], queues: tuple[str, ...] = ()) -> None:
        """The calls use `queues` in turn. `treat` decides about the first shared request that has tasks for all of them."""
        self._run, self._treat, self._queues = run, treat, queues or (run.queue,)
        self.subject = run.subject(run.proxy(run.server, self._treatment).url)
        self.numbers: list[int] = []
        """The number of the command of each call."""
        self.shared: list[Json] = []
        """The tasks in the shared request."""

    def _treatment(self, call: Call) -> Treatment:
        if self.shared or not call.is_create():
            return PASS
        tasks = json.loads(call.body).get("tasks", [])
        if len(tasks) < 2 or {task["command"] for task in tasks} != set(self._queues):
            return SLOW
        self.shared = tasks
        return self._treat()

    def start(self) -> None:
        """Returns when the shared request has reached the proxy."""

        def play_round() -> bool:
            for index in range(len(self.numbers), len(self.numbers) + ROUND):
                self.numbers.append(self.subject.send("create", queue=self._queue(index), payload={"call": index}, shared=True))
            until(lambda: self.shared or all(map(self.subject.has_replied, self.numbers)), "the calls end")
            return bool(self.shared)

        until(play_round, "concurrent calls share a request")

    def _queue(self, index: int) -> str:
        return self._queues[index % len(self._queues)]

    def expect_own_outcomes(self, but: int | None = None) -> set[str]:
        """Expects that each call, except the one with the index `but`, gets its own task or refusal. Returns the tasks."""
        tasks = set()
        for index, number in enumerate(self.numbers):
            if self._queue(index) == INVALID_QUEUE:
                reply = self.subject.reply(number)
                expect_equal((reply.get("code"), reply.get("definite")), ("invalid_command", True), f"refusal of call {index}")
            elif index != but:
                task = self.subject.success(number)["task"]
                expect_equal(self._run.server.task(task)["payload"], {"call": index}, f"payload of the task of call {index}")
                tasks.add(task)
        return tasks


def listed(run: Run) -> set[str]:
    """Returns the tasks in the queue of the scenario."""
    return {task["id"] for task in run.server.tasks(run.queue)}


@scenario
def shared_cancelled(run: Run) -> None:
    """Ends a cancelled call at once, and answers the other calls of its request."""
    created, released = threading.Event(), threading.Event()

    def hold(_answer: bytes) -> None:
        created.set()
        released.wait(LONGEST)

    calls = Calls(run, lambda: Treatment(before_answer=hold))
    calls.start()
    until(created.is_set, "the server answers the shared request")
    # An SDK may let the first call send the request.
    first = calls.shared[0]["payload"]["call"]
    if calls.subject.ask("abort", call=calls.numbers[first])["ok"]:
        reply = calls.subject.reply(calls.numbers[first])
        expect(not reply.get("definite"), f"the task of the cancelled call exists, but the reply is {reply}")
        # After a stall, the SDK may have repeated the request.
        expect_timely("code" in reply, f"the cancelled call has waited for its task: {reply}")
    released.set()
    tasks = calls.expect_own_outcomes(but=first)
    tasks.add(calls.subject.create(run.queue, "after the cancellation"))
    others = [run.server.task(task)["payload"] for task in listed(run) - tasks]
    expect_equal(others, [{"call": first}], "payloads of the tasks that no other call has created")


@scenario
def shared_refused(run: Run) -> None:
    """Reports the refusal of a task only to its own call."""
    calls = Calls(run, lambda: PASS, (run.queue, run.queue, INVALID_QUEUE))
    calls.start()
    tasks = calls.expect_own_outcomes()
    expect_equal(listed(run), tasks, "tasks")


@scenario
def shared_answer_lost(run: Run) -> None:
    """Makes one task of each call after the answer to a shared request is lost."""
    calls = Calls(run, lambda: Treatment(is_answer_lost=True))
    calls.start()
    tasks = calls.expect_own_outcomes()
    expect_equal(listed(run), tasks, "tasks")


@scenario
def shared_copied(run: Run) -> None:
    """Makes one task of each call in a shared request while a copy of the process uses the same session."""

    def play(twin: Twin) -> set[str]:
        released = threading.Event()

        def hold() -> Treatment:
            released.wait(LONGEST)
            return PASS

        calls = Calls(run, hold)
        calls.start()
        twins_task = twin.create(run.server, calls.shared[0])
        released.set()
        return calls.expect_own_outcomes() | {twins_task}

    # The server refuses one task of the request in the first case, and all of them in the second.
    tasks = play(Twin.SAME_KEY) | play(Twin.AHEAD)
    expect_equal(listed(run), tasks, "tasks")

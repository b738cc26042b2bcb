"""Copies of a process, which share its producer session.

Most runtimes cannot copy themselves. So the runner holds a request of the subject, reads the state of the session from its keys,
and creates tasks as a twin with that state would.
"""

import itertools
import json
import secrets
import threading
from enum import Enum

from harness import LONGEST, PASS, Balancer, Call, Json, Run, Server, Treatment, expect, expect_equal, problem, until

from .catalog import balanced_scenario
from .steps import COUNT_UNIT, completed_once, returns, work


class Twin(Enum):
    """What the twin does."""

    SAME_PAYLOAD = "sends the same payload"
    OTHER_PAYLOAD = "sends another payload"
    SAME_KEY = "draws the same key for another payload"
    AHEAD = "is ahead"

    def create(self, server: Server, original: Json) -> str:
        """Creates the twin's counterpart of a task of the subject, and returns its id."""
        prefix, *numbers = original["idempotencyKey"].rsplit(":", 2)
        sequence, floor = map(int, numbers)
        # The twin of an SDK whose sequences have no random part has none either.
        unit = COUNT_UNIT if sequence >= COUNT_UNIT else 1
        count = sequence // unit
        if self is Twin.AHEAD:
            count += 100
            floor = count * unit
        if self is not Twin.SAME_KEY:
            sequence = count * unit + secrets.randbelow(unit)
        payload = original["payload"] if self is Twin.SAME_PAYLOAD else returns("twin")
        task = original | {"payload": payload, "idempotencyKey": f"{prefix}:{sequence}:{floor}"}
        return str(server.post("/v1/codeq/tasks", task)["id"])


class Fate(Enum):
    """What happens to the subject's first request."""

    ANSWERED = "is answered"
    REFUSED = "is refused for the moment"
    REQUEST_LOST = "is lost"
    ANSWER_LOST = "loses its answer"


class Case:
    """One command of the subject, whose first request waits at the proxy until the twin has acted."""

    def __init__(self, twin: Twin, fate: Fate, count: int) -> None:
        """`count` is the number of tasks in the command."""
        self.twin, self.fate, self.count = twin, fate, count
        self.shows_copy = twin in (Twin.SAME_KEY, Twin.AHEAD)
        self.held: list[Json] = []
        self.released = threading.Event()

    def __str__(self) -> str:
        return f"the twin {self.twin.value}, and a request with {self.count} tasks {self.fate.value}"

    def treat(self, call: Call) -> Treatment:
        """Holds the first request, and passes all later ones."""
        if self.held or not call.is_create():
            return PASS

        def hold(_answer: bytes = b"") -> None:
            body = json.loads(call.body)
            self.held = body.get("tasks", [body])
            self.released.wait(LONGEST)

        if self.fate is Fate.ANSWER_LOST and self.twin is not Twin.SAME_KEY:
            # The subject's tasks exist before the twin acts, so a new key would double them.
            return Treatment(before_answer=hold, is_answer_lost=True)
        hold()
        if self.fate is Fate.REFUSED:
            return problem(503, "no_leader")
        return Treatment(is_request_lost=self.fate is Fate.REQUEST_LOST, is_answer_lost=self.fate is Fate.ANSWER_LOST)

    def check(self, reply: Json, created: set[str]) -> None:
        """Compares the subject's reply with the tasks that its command has created."""
        acknowledged = ids(reply)
        if not acknowledged and self.shows_copy and self.fate in (Fate.REQUEST_LOST, Fate.ANSWER_LOST):
            expect(not reply.get("definite"), f"{self}: expected an unknown outcome, found {reply}")
            expect(len(created) <= self.count, f"{self}: the subject created {len(created)} tasks")
        else:
            expect(len(acknowledged) == self.count, f"{self}: the reply is {reply}")
            expect_equal(sorted(created), sorted(acknowledged), f"{self}: tasks of the subject")


def ids(reply: Json) -> list[str]:
    """Returns the tasks that a reply to `create` or `createMany` acknowledges."""
    return [task for task in reply.get("tasks") or [reply.get("task")] if task]


@balanced_scenario
def copied(run: Run, kind: type[Balancer]) -> None:
    """Makes one task of each acknowledged creation while a copy of the process uses the same session."""
    cases: list[Case] = []
    proxy = run.proxy(run.server, lambda call: cases[-1].treat(call) if cases else PASS)
    subject = run.subject(run.balancer(kind, proxy).url)
    tasks = {subject.create(run.queue, returns("before the copy"))}
    shared_sessions: set[str] = set()
    for fate, twin, count in itertools.product(Fate, Twin, (1, 2)):
        cases.append(case := Case(twin, fate, count))
        if count == 1:
            sent = subject.send("create", queue=run.queue, payload=returns({}))
        else:
            sent = subject.send("createMany", queue=run.queue, payloads=[returns({})] * count)
        held = until(lambda: cases[-1].held, "the subject sends its request")
        session = held[0]["idempotencyKey"].split(":")[1]
        expect(session not in shared_sessions, "the subject continues a session after a refusal has shown a copy")
        if case.shows_copy:
            shared_sessions.add(session)
        tasks |= {twin.create(run.server, original) for original in held}
        case.released.set()
        reply = subject.reply(sent)
        created = set(ids(reply)) - tasks
        # A count is much faster than a list. The end of the scenario compares all ids.
        if run.server.get(f"/v1/codeq/admin/queues/{run.queue}?consistency=linearizable")["ready"] != len(tasks | created):
            created = {task["id"] for task in run.server.tasks(run.queue)} - tasks
        case.check(reply, created)
        tasks |= created
    work(subject, run.queue, slots=10)
    completed_once(run.server, run.queue, tasks)

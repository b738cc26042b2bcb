"""The idempotency keys that the SDK makes. The test mode is the server, and a wrapper records and disturbs requests."""

import asyncio
import json
import multiprocessing
import os
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
from harness import Server

from codeq import Codeq, OutcomeUnknown, Refused, Task, TaskOptions, Unavailable
from codeq.calls import Answer, Attempt, Missed
from codeq.session import Session
from codeq.testing import TestServer
from codeq.transport import Transport


class Recorder(Transport):
    def __init__(self, retry_for: float = 30) -> None:
        """Replaces the transport of a new application."""
        self.app = Codeq(retry_for=retry_for)
        self.app._transport = self
        self.server = TestServer(self.app)
        self.keys: list[str] = []
        self.replies: list[Answer | Missed] = []
        """What the next requests get instead of the server's answer."""

    def send(self, attempt: Attempt) -> Answer | Missed:
        body = json.loads(attempt.request.body or b"")
        self.keys += [task.get("sessionKey") or task["idempotencyKey"] for task in body.get("tasks", [body])]
        return self.replies.pop(0) if self.replies else self.server.send(attempt)

    async def asend(self, attempt: Attempt) -> Answer | Missed:
        answer = self.send(attempt)
        if b'"slow"' in (attempt.request.body or b""):
            await asyncio.Event().wait()
        return answer

    def numbers(self) -> list[tuple[int, int, int]]:
        """Returns the session and the counts of sequence and floor of each key. Sessions are numbered as they appear."""
        parts = [key.split(":") for key in self.keys]
        sessions = list(dict.fromkeys(part[1] for part in parts))
        return [(sessions.index(session), int(sequence) >> 32, int(floor) >> 32) for _, session, sequence, floor in parts]


LOST = Missed("reset", was_sent=True)


def test_definite_answers_raise_the_floor() -> None:
    recorder = Recorder(retry_for=0)
    task = recorder.app.create("a", {})
    with pytest.raises(Refused):
        recorder.app.create("no spaces", {})
    recorder.replies = [Missed("refused", was_sent=False)]
    with pytest.raises(Unavailable):
        recorder.app.create("a", {})
    recorder.app.create("b", {})
    assert recorder.numbers() == [(0, 1, 1), (0, 2, 2), (0, 3, 3), (0, 4, 4)]
    found = re.fullmatch("codeq-session:([0-9a-f]{12})[0-9a-f]{20}:[0-9]{10}:4294967296", recorder.keys[0])
    assert found
    assert abs(int(found[1], 16) / 1000 - time.time()) < 60
    assert task.task.key is None


def test_a_repeat_sends_the_same_key() -> None:
    recorder = Recorder()
    recorder.replies = [LOST]
    recorder.app.create("a", {})
    recorder.app.create("a", {})
    assert recorder.numbers() == [(0, 1, 1), (0, 1, 1), (0, 2, 2)]


def test_an_unknown_outcome_ends_the_session() -> None:
    recorder = Recorder(retry_for=0)
    recorder.replies = [LOST]
    with pytest.raises(OutcomeUnknown):
        recorder.app.create("a", {})
    recorder.app.create("a", {})
    assert recorder.numbers() == [(0, 1, 1), (1, 1, 1)]


def test_an_open_creation_holds_the_floor_and_its_cancellation_ends_the_session() -> None:
    recorder = Recorder()

    async def play() -> None:
        slow = asyncio.create_task(recorder.app.acreate("slow", {}))
        await asyncio.sleep(0)
        for _ in range(2):
            await recorder.app.acreate("a", {})
        slow.cancel()
        await asyncio.wait([slow])
        await recorder.app.acreate("a", {})

    asyncio.run(play())
    assert recorder.numbers() == [(0, 1, 1), (0, 2, 1), (0, 3, 1), (1, 1, 1)]


def test_many_tasks_get_their_keys_request_by_request() -> None:
    recorder = Recorder()
    assert all(isinstance(task, Task) for task in recorder.app.create_many("a", range(250)))
    assert recorder.numbers() == [(0, number + 1, number // 100 * 100 + 1) for number in range(250)]


def test_an_item_stays_unknown_after_a_later_definite_error() -> None:
    def items(status: int, definite: bool) -> Answer:
        return Answer(200, json.dumps({"results": [{"status": status, "code": "x", "definite": definite}]}).encode())

    recorder = Recorder()
    recorder.replies = [items(504, False), items(409, True)]
    assert isinstance(recorder.app.create_many("a", [1])[0], OutcomeUnknown)
    recorder.app.create("a", {})
    assert recorder.numbers() == [(0, 1, 1), (0, 1, 1), (1, 1, 1)]


def test_keys_and_modes_of_the_user_use_no_session() -> None:
    recorder = Recorder()
    recorder.app.create("a", {}, key="mine")
    recorder.app.create("a", {}, key_mode="untilEnded")
    assert re.fullmatch("mine [0-9a-f]{32}", " ".join(recorder.keys))


def test_a_debounced_task_has_its_own_key_and_one_of_the_session() -> None:
    recorder = Recorder()
    recorder.app.create("a", {})
    recorder.replies = [LOST]
    first = recorder.app.create("a", 1, key="mine", key_mode="debounce")
    second = asyncio.run(recorder.app.acreate("a", 2, key="mine", key_mode="debounce"))
    recorder.app.create_many("a", [3], key_mode="debounce")
    assert recorder.numbers() == [(0, 1, 1), (0, 2, 2), (0, 2, 2), (0, 3, 3), (0, 4, 4)]
    assert first.task.key == second.task.key == "mine"


def test_threads_share_a_session() -> None:
    recorder = Recorder()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: recorder.app.create("a", number), range(400)))
    recorder.app.create("a", {})
    numbers = recorder.numbers()
    assert sorted(sequence for _, sequence, _ in numbers) == list(range(1, 402))
    assert numbers[-1] == (0, 401, 401)


def test_threads_that_start_a_session_together_agree_on_one(monkeypatch: pytest.MonkeyPatch) -> None:
    together = threading.Barrier(4, timeout=60)

    def start() -> Session:
        together.wait()
        return Session()

    monkeypatch.setattr("codeq.session.Session", start)
    monkeypatch.setattr("codeq.session.COUNT_MAX", 4)
    recorder = Recorder()
    for session in range(2):
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda number: recorder.app.create("a", number), range(4)))
        assert sorted(key[:2] for key in recorder.numbers()[-4:]) == [(session, count) for count in range(1, 5)]


def test_a_forked_process_has_its_own_session() -> None:
    recorder = Recorder()
    recorder.app.create("a", {})

    def child() -> None:
        recorder.app.create("a", {})
        assert recorder.numbers() == [(0, 1, 1), (1, 1, 1)]

    process = multiprocessing.get_context("fork").Process(target=child)
    process.start()
    process.join()
    assert process.exitcode == 0


def test_the_clients_of_a_process_share_a_session_until_it_is_used_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.session.COUNT_MAX", 2)
    recorder = Recorder()
    for _ in range(3):
        client = Codeq()
        client._transport = recorder
        client.create("a", {})
    assert recorder.numbers() == [(0, 1, 1), (0, 2, 2), (1, 1, 1)]


@pytest.mark.parametrize("options", [{}, {"key_mode": "debounce"}])
@pytest.mark.parametrize("code", ["sequence_settled", "idempotency_conflict"])
def test_a_copy_sends_a_task_again_only_if_it_cannot_exist(code: str, options: TaskOptions) -> None:
    problem = {"status": 409, "code": code, "definite": True}
    refusal, item = Answer(409, json.dumps(problem).encode()), Answer(200, json.dumps({"results": [problem]}).encode())
    recorder = Recorder()
    recorder.replies = [refusal]
    recorder.app.create("a", {}, **options)
    recorder.replies = [item]
    assert isinstance(recorder.app.create_many("a", [1], **options)[0], Task)
    recorder.replies = [LOST, refusal, LOST, item]
    with pytest.raises(OutcomeUnknown):
        recorder.app.create("a", {}, **options)
    assert isinstance(recorder.app.create_many("a", [1], **options)[0], OutcomeUnknown)
    assert [session for session, _, _ in recorder.numbers()] == [0, 1, 1, 2, 2, 2, 3, 3]


@pytest.mark.parametrize("is_in_memory", [False, True])
def test_a_late_request_replaces_no_newer_debounced_task(app: Codeq, is_in_memory: bool) -> None:
    session = f"codeq-session:{time.time_ns() // 1_000_000:012x}{os.urandom(10).hex()}"

    def change(payload: str, numbers: str, **members: str) -> str:
        """Returns the id of the task or the code of the refusal."""
        task = {"command": "python.late", "payload": payload, "idempotencyKey": "k", "sessionKey": f"{session}:{numbers}"}
        try:
            return str(app.request("POST", "/v1/codeq/tasks", task | {"idempotencyMode": "debounce"} | members)["id"])
        except Refused as refusal:
            return refusal.code

    with app.testing() if is_in_memory else nullcontext():
        old, new = change("old", "1:1"), change("new", "2:1")
        assert [change("old", "1:1"), change("other", "1:1")] == [old, "idempotency_conflict"]
        assert [app.get(old).state, app.get(new).state] == ["CANCELLED", "READY"]
        last = change("last", "3:3")
        assert change("old", "1:1") == "sequence_settled"
        assert app.get(last).state == "READY"
        assert app.get(change("without a mode", "1:1", idempotencyMode="window", idempotencyKey="other")).state == "READY"


COPIES = """
import ctypes, os, sys
os.getpid = lambda: 7
from codeq import Codeq

app = Codeq(sys.argv[1])

def in_four_copies(create):
    for copy in range(4):
        if (process := ctypes.PyDLL(None).fork()) == 0:
            print(*(task.id for task in create(copy)), flush=True)
            os._exit(0)
        assert os.waitpid(process, 0)[1] == 0

for _ in ("before the first use", "after it"):
    in_four_copies(lambda copy: [app.create("python.copies", {})])
    in_four_copies(lambda copy: [app.create("python.copies", [copy, number]) for number in range(5)])
    in_four_copies(lambda copy: app.create_many("python.copies", [{}] * 5))
    print(app.create("python.copies", {}).id, flush=True)
"""


def test_each_creation_of_a_copied_process_is_a_task(server: Server, app: Codeq) -> None:
    """As after a memory snapshot, the copies have the same process id, and Python's handlers for forks do not run."""
    created = subprocess.check_output([sys.executable, "-c", COPIES, server.url]).split()
    assert len(created) == len(set(created)) == app.queues.get("python.copies").ready == 90

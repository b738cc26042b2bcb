"""`Prefer: return=minimal`: the server omits what the client has sent, and the SDK still returns the whole task."""

import asyncio
from datetime import date

from harness import PASS, Call, Run, Server, Treatment

from codeq import Codeq, Task

SENT: list[object] = [{"days": (date(2030, 1, 2), "é"), 1: 2}, None, '{"a": 1}']
STORED: list[object] = [{"days": ["2030-01-02", "é"], "1": 2}, None, '{"a": 1}']


def test_a_new_task_has_the_payload_that_a_worker_gets(servers: Run, server: Server) -> None:
    answers: list[bytes] = []

    def treat(_call: Call) -> Treatment:
        return Treatment(before_answer=answers.append)

    app, queue = Codeq(servers.proxy(server, treat).url), "python.minimal"

    async def together() -> list[Task]:
        return [handle.task for handle in await asyncio.gather(*(app.acreate(queue, each) for each in SENT))]

    created = [*(app.create(queue, each).task for each in SENT), *app.create_many(queue, SENT), *asyncio.run(together())]
    assert [b'"payload"' in answer for answer in answers] == [False] * 5
    tasks = [task for task in created if isinstance(task, Task)]
    assert [task.payload for task in tasks] == [app.get(task.id).payload for task in tasks] == STORED * 3


def test_an_earlier_task_keeps_its_payload(app: Codeq) -> None:
    created = [app.create("python.minimal-key", payload, key="k", key_mode="untilEnded").task for payload in (None, "later")]
    assert [task.payload for task in created] == [None, None]


def test_a_worker_does_not_get_its_result_back(servers: Run, server: Server) -> None:
    reports: list[bytes] = []
    proxy = servers.proxy(server, lambda call: Treatment(before_answer=reports.append) if "/results" in call.path else PASS)
    app = Codeq(proxy.url)
    function = app.task("python.minimal-result")(lambda: "the result")
    with app.worker():
        assert function.call() == "the result"
    assert [b"the result" in report for report in reports] == [False]

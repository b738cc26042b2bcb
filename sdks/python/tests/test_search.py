"""Searches for tasks."""

import asyncio
import json
from typing import Any

import pytest
from harness import LONGEST, Answer, Call, Run, Treatment, until

from codeq import Codeq, Refused, current_job


def test_conditions_on_payloads_ids_and_processes(app: Codeq) -> None:
    def found(**conditions: Any) -> list[str]:
        return [task.id for task in app.find(queue="search", **conditions)]

    first = app.create("search", {"order": {"id": 100015, "paid": True, "note": None}, "to": "Ada: a&b"}).id
    second = app.create("search", {"order": {"id": 100016, "paid": False}}).id
    assert found(payload_contains="ADA: A&B") == [first]
    assert found(payload_fields={"order.id": 100015, "order.paid": True, "order.note": None, "to": "Ada: a&b"}) == [first]
    assert found(payload_fields={"order.id": 100015, "order.paid": False}) == []
    assert found(short_id=second.replace("-", "")[-15:].lstrip("0").zfill(4)) == [second]
    with pytest.raises(ValueError, match="empty"):
        app.cancel_many(payload_fields={})
    app.cancel_many(queue="search", payload_fields={"order.paid": False})
    assert app.wait(second, LONGEST).state == "CANCELLED"

    @app.task("search")
    def hold(payload: dict[str, Any]) -> None:
        current_job().wait()

    with app.worker(instance="search-1", drain=0):
        [held] = until(lambda: list(app.find(instance="search-1")), "the worker holds the task")
        assert (held.id, held.instance) == (first, "search-1")
        assert found(instance="search-2") == []
    with pytest.raises(Refused, match="worker_not_found"):
        app.drain_worker("search-2")


def test_lists_follow_partial_pages_without_tasks(servers: Run) -> None:
    task = {"id": "found", "command": "a", "state": "DEAD", "createdAt": "2030-01-01T00:00:00Z"}

    def treat(call: Call) -> Treatment:
        number = int(call.path.partition("cursor=")[2] or 0)
        page = {"tasks": [task]} if number == 2 else {"tasks": [], "partial": True, "nextCursor": str(number + 1)}
        return Treatment(answer=Answer(200, {}, json.dumps({**page, "scanned": 10}).encode()))

    async def read_dead_letters() -> list[str]:
        return [task.id async for task in app.dead_letters.list(payload_contains="ada", on_progress=progress.append)]

    with servers.scene("partial"):
        app = Codeq(servers.proxy(servers.server, treat).url)
        progress: list[int] = []
        listing = app.find(payload_contains="ada", on_progress=progress.append)
        assert [task.id for task in (*listing, *listing)] == ["found"] * 2
        assert asyncio.run(read_dead_letters()) == ["found"]
        assert progress == [10, 20, 30] * 3

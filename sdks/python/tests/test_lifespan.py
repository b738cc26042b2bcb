"""A worker in the event loop of a web application."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient
from harness import LONGEST

from codeq import Codeq, Refused
from codeq.worker import Worker


def test_functions_share_the_loop_of_fastapi_and_finish_at_its_shutdown(app: Codeq) -> None:
    started, ending = asyncio.Event(), asyncio.Event()

    @app.task("python.lifespan")
    async def in_same_loop() -> bool:
        started.set()
        await ending.wait()
        return asyncio.get_running_loop() is web.state.loop

    @asynccontextmanager
    async def lifespan(web: FastAPI) -> AsyncIterator[None]:
        web.state.loop = asyncio.get_running_loop()
        async with app.worker():
            yield
            web.state.loop.call_later(0.05, ending.set)

    web = FastAPI(lifespan=lifespan)

    @web.post("/")
    async def start() -> str:
        task = await in_same_loop.acreate()
        await asyncio.wait_for(started.wait(), LONGEST)
        return task.id

    with TestClient(web) as client:
        task = client.post("/").json()
    assert app.wait(task, 0).result == {"value": True}


def test_the_block_raises_the_refusal_of_its_worker(app: Codeq) -> None:
    app.task("no spaces")(lambda: None)

    async def play() -> None:
        async with Worker(app, app.tasks, slots=1, lease=30, drain=1, stop=1) as worker:
            while not worker.has_ended:  # noqa: ASYNC110 - the worker has no event for this
                await asyncio.sleep(0.01)

    with pytest.raises(Refused):
        asyncio.run(asyncio.wait_for(play(), LONGEST))

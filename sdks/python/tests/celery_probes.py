"""A Celery application whose tasks record their runs in a folder. Nothing in it knows of codeq: the settings come from outside."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from pathlib import Path
from typing import Any

from celery import Celery
from celery.exceptions import Reject

app = Celery("celery_probes", set_as_current=False)
app.conf.update(json.loads(os.environ.get("PROBE_SETTINGS", "{}")))


def record(name: str) -> None:
    with Path("runs").open("a") as runs:
        runs.write(f"{name}\n")


@app.task(name="note")
def note(name: str) -> str:
    record(name)
    return name


@app.task(name="extend")
def extend(name: str, suffix: str) -> str:
    record(name + suffix)
    return name + suffix


def until_released(name: str) -> str:
    record(name)
    while not Path("released").exists():
        time.sleep(0.05)
    return name


hold = app.task(name="hold")(until_released)
hold_late = app.task(name="hold_late", acks_late=True)(until_released)


@app.task(name="echo")
def echo(value: object) -> object:
    return value


@app.task(name="divide")
def divide(dividend: int, by: int) -> float:
    return dividend / by


@app.task(name="flaky", bind=True, autoretry_for=(ConnectionError,), default_retry_delay=0.1)
def flaky(self: Any) -> int:
    if not self.request.retries:
        raise ConnectionError("no route")
    return int(self.request.retries)


@app.task(name="bounce", bind=True, acks_late=True)
def bounce(self: Any) -> str:
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not now", requeue=True)
    return "again"


@app.task(name="grow", bind=True)
def grow(self: Any) -> str:
    self.add_to_chord(echo.s("added"))
    return "grown"


@app.task(name="send_too_much")
def send_too_much() -> None:
    echo.delay("x" * (1 << 20))


@app.task(name="compute", acks_late=True)
def compute(name: str) -> str:
    """Lets no other greenlet run, and fails if its thread has an event loop."""
    asyncio.run(asyncio.sleep(0))
    record(name)
    os.system("until test -e released; do sleep 0.1; done")
    return name


@app.task(name="crash", acks_late=True, reject_on_worker_lost=True)
def crash() -> None:
    record("crash")
    os.kill(os.getpid(), signal.SIGKILL)

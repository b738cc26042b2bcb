"""A Celery application whose tasks record their runs in a folder. Nothing in it knows of codeq: the settings come from outside."""

import asyncio
import json
import os
import signal
import sys
import time
from pathlib import Path
from typing import Any

from celery import Celery, Task
from celery.exceptions import Reject
from celery.signals import task_received
from celery.worker.request import Request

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


@app.task(name="mail", bind=True, autoretry_for=(ConnectionError,), max_retries=4, default_retry_delay=0)
def mail(self: Any, name: str, failures: int) -> bool:
    """Fails until it has been retried often enough, or the test has mended the cause."""
    if self.request.retries < failures and not Path("released").exists():
        raise ConnectionError("no route")
    record(name)
    return bool(self.request.delivery_info["redelivered"])


@app.task(name="again", bind=True)
def again(self: Any, value: object, **options: Any) -> object:
    """Retries once, with the given options."""
    if not self.request.retries:
        self.retry(**{"countdown": 0, **options})
    return value


@app.task(name="on_error")
def on_error(request: Any, error: BaseException, _: object) -> None:
    record(f"{request.id}:{type(error).__name__}")


@app.task(name="rest", acks_late=True)
def rest(name: str, seconds: float) -> float:
    """Returns the time of its start."""
    begun = time.time()
    record(name)
    time.sleep(seconds)
    return begun


@app.task(name="paced", rate_limit="30/m", acks_late=True)
def paced(name: str) -> None:
    record(name)


@app.task(name="kill_worker", acks_late=True)
def kill_worker() -> None:
    record("kill_worker")
    os.killpg(0, signal.SIGKILL)


@app.task(name="crash_once", bind=True, retry_on_worker_lost=True, default_retry_delay=0)
def crash_once(self: Any) -> int:
    if not self.request.retries:
        os.kill(os.getpid(), signal.SIGKILL)
    return int(self.request.retries)


class InPairs(Task):
    """Runs two calls together with a strategy of its own, as celery-batches does."""

    def start_strategy(self, app: Any, consumer: Any, **_: Any) -> Any:
        waiting: list[Request] = []

        def receive(message: Any, _body: Any, ack: Any, reject: Any, *_: Any) -> None:
            waiting.append(Request(message, on_ack=ack, on_reject=reject, app=app, task=self))
            task_received.send(sender=consumer, request=waiting[-1])
            if len(waiting) == 2:
                record("+".join(request.args[0] for request in waiting))
                while waiting:
                    waiting.pop().acknowledge()

        return receive


@app.task(name="pair", base=InPairs)
def pair(_: str) -> None:
    pass


@app.task(name="retry_and_stop", bind=True)
def retry_and_stop(self: Task, how: str, _padding: str = "") -> int:
    """Does not end after its retry."""
    record(f"{self.request.id}:{self.request.retries}")
    if not self.request.retries:
        try:
            self.retry(countdown=0.2, throw=how == "hang")
        finally:
            record(f"{self.request.id}:retried")
            if how == "hang":
                time.sleep(3600)
            elif how == "exit":
                sys.exit(1)
            os.kill(0 if how == "kill worker" else os.getpid(), signal.SIGKILL)
    return int(self.request.retries)


app.task(name="retry_and_stop_late", bind=True, acks_late=True, reject_on_worker_lost=True)(retry_and_stop.run.__func__)


@app.task(name="retry_when_released", bind=True)
def retry_when_released(self: Task, name: str, **options: Any) -> None:
    if not self.request.retries:
        until_released(name)
        raise self.retry(countdown=0, **options)
    record(f"{name}:retry")


@app.task(name="retry_and_fail", bind=True)
def retry_and_fail(self: Task) -> None:
    if not self.request.retries:
        self.retry(countdown=0, throw=False)
        raise ValueError("after the retry")

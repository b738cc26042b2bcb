"""The producer and the worker with Celery. ../libraries.py describes the modes.

With the argument `results` before the mode, the worker stores each result and acknowledges the task after that.
The modes `calls` and `chord` also wait for the results of each number of tasks, and print the seconds that all of it has taken.
"""

import os
import sys
import time

from celery import Celery, chord

if "REDIS_PORT" in os.environ:
    url = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}"
    app = Celery(broker=url)
else:
    url = os.environ["CODEQ_ENDPOINTS"].replace("http", "codeq")
    app = Celery(broker=url, broker_transport="codeq.celery:Transport", task_default_queue="bench")
if "results" in sys.argv:
    app.conf.update(result_backend=url, task_acks_late=True)


@app.task(name="bench")
def nothing(text: str) -> None:
    """Does nothing."""


@app.task(name="count")
def count(results: list[None]) -> int:
    """The body of a chord."""
    return len(results)


def run(mode: str, size: int) -> None:
    """Creates tasks, and waits for their results if the mode does."""
    if mode == "chord":
        assert chord([nothing.s("x" * 100) for _ in range(size)])(count.s()).get() == size
    elif mode == "calls":
        for result in [nothing.delay("x" * 100) for _ in range(size)]:
            result.get()
    else:
        for _ in range(size):
            nothing.delay("x" * 100)


if __name__ == "__main__":
    if sys.argv[-1] == "work":
        app.worker_main(["--quiet", "worker", "--concurrency=1"])
    else:
        for line in sys.stdin:
            begun = time.monotonic()
            run(sys.argv[-1], int(line))
            print(time.monotonic() - begun, flush=True)

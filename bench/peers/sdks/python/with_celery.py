"""The producer and the worker with Celery. ../libraries.py describes the modes."""

import os
import sys

from celery import Celery

app = Celery(broker=f"redis://127.0.0.1:{os.environ['REDIS_PORT']}")


@app.task(name="bench")
def nothing(text: str) -> None:
    """Does nothing."""


if __name__ == "__main__":
    if sys.argv[1] == "work":
        app.worker_main(["--quiet", "worker", "--concurrency=1"])
    else:
        for line in sys.stdin:
            for _ in range(int(line)):
                nothing.delay("x" * 100)
            print(flush=True)

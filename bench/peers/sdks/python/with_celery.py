"""The producer and the worker with Celery. ../libraries.py describes the modes.

With the argument `results` before the mode, the worker stores each result and acknowledges the task after that.
"""

import os
import sys

from celery import Celery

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


if __name__ == "__main__":
    if sys.argv[-1] == "work":
        app.worker_main(["--quiet", "worker", "--concurrency=1"])
    else:
        for line in sys.stdin:
            for _ in range(int(line)):
                nothing.delay("x" * 100)
            print(flush=True)

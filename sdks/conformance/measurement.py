"""Measures how many tasks the worker of an SDK processes per second if its handler does nothing."""

import time
from concurrent.futures import ThreadPoolExecutor

from harness import Run

PAYLOAD_BYTES = 1_000
SLOTS = 32
TASKS_PER_SECOND = 20_000
"""Number of waiting tasks for each second of the measurement. A fast worker finishes them before the time is over."""
BATCH = 100
"""Largest number of tasks in a request."""


def measure(run: Run, seconds: float) -> float:
    """Fills a queue, starts a worker and returns its completed tasks per second."""
    tasks = round(seconds * TASKS_PER_SECOND / BATCH) * BATCH
    payload = {"act": "nothing", "text": "x" * (PAYLOAD_BYTES - 30)}
    batch = {"tasks": [{"command": run.queue, "payload": payload}] * BATCH}
    with ThreadPoolExecutor(4) as pool:
        for _ in pool.map(lambda _: run.server.post("/v1/codeq/tasks/batch", batch), range(tasks // BATCH)):
            pass

    def left() -> int:
        counts = run.server.get(f"/v1/codeq/admin/queues/{run.queue}?consistency=linearizable")
        return int(counts["ready"]) + int(counts["inProgress"])

    subject = run.subject()
    subject.ask("work", queues=[run.queue], slots=SLOTS, leaseMs=30_000)
    # The time in which the process and its connections start does not count.
    while (before := left()) == tasks:
        time.sleep(0.01)
    begun = time.monotonic()
    while (after := left()) > 0 and time.monotonic() - begun < seconds:
        time.sleep(0.1)
    return (before - after) / (time.monotonic() - begun)

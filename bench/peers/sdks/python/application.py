"""Producers and a worker in one process. ../application.py describes the arguments and the output."""

import statistics
import sys
import threading
import time

from codeq import Codeq

app = Codeq()
backlog = threading.Semaphore(1000)
waits: list[float] = []


@app.task("bench")
def mail(sent: float, text: str) -> None:
    """Records how long the task has waited."""
    backlog.release()
    waits.append((time.monotonic() - sent) * 1e3)


def produce(pause: float) -> None:
    """Creates one task after the other."""
    text = "x" * 1000
    while backlog.acquire():
        mail.create(time.monotonic(), text)
        if pause:
            time.sleep(pause)


def measure(warm_up: int, seconds: int) -> None:
    """Prints the figures."""
    time.sleep(warm_up)
    waits.clear()
    time.sleep(seconds)
    print(len(waits) // seconds, statistics.median(waits), flush=True)


if __name__ == "__main__":
    producers, slots, pause_ms, warm_up, seconds = map(int, sys.argv[1:])
    for _ in range(producers):
        threading.Thread(target=produce, args=[pause_ms / 1e3]).start()
    threading.Thread(target=measure, args=[warm_up, seconds]).start()
    app.work(slots=slots)

"""Measures for how long the producer and the worker of an SDK stand still when the leader of a cluster is killed."""

import itertools
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import Cluster, Run, Subject, until
from scenarios.steps import returns, work

WARM_UP = 200
"""Number of tasks before a kill, in which the subject opens its connections."""
OBSERVED = 0.5
"""Time in seconds for which gaps count after the cluster has accepted a task again."""


def measure_failover(run: Run, kills: int) -> Iterator[str]:
    """Yields a line for a subject that knows all nodes, and one for a subject that knows only a follower."""
    with run.scene("failover"):
        cluster = run.cluster()
        for title, knows_all in [("all nodes", True), ("one follower", False)]:
            gaps = []
            for _ in range(kills):
                leader = cluster.leader()
                # The leader comes first, so that the subject uses it.
                followers = [node.url for node in cluster.nodes if node is not leader]
                subject = run.subject(",".join([leader.url, *followers]) if knows_all else followers[0])
                gaps.append(kill_leader(cluster, subject, run.queue))
            creations, completions = zip(*gaps, strict=True)
            yield f"{title}: creations {describe(creations)}; completions {describe(completions)}"


def kill_leader(cluster: Cluster, subject: Subject, queue: str) -> tuple[float, float]:
    """Returns the longest gaps in seconds between creations and between completions around one kill.

    A completion is the return of a handler. The worker claims only for free slots, so the gap includes claims.
    """
    created: list[float] = []
    is_over = threading.Event()

    def produce() -> None:
        while not is_over.is_set():
            subject.create(queue, returns({}))
            created.append(time.monotonic())

    def completed() -> list[float]:
        return [event.at for event in subject.events("finished")]

    work(subject, queue)
    leader = cluster.leader()
    with ThreadPoolExecutor(1) as pool:
        producer = pool.submit(produce)
        try:
            until(lambda: len(created) >= WARM_UP or producer.done(), "the subject creates tasks")
            begun = time.monotonic()
            leader.kill()
            # The answer to one creation may have been under way.
            count = len(created) + 2
            until(lambda: len(created) >= count or producer.done(), "the subject creates tasks again")
            end = time.monotonic() + OBSERVED
            time.sleep(OBSERVED)
            until(lambda: producer.done() or min(created[-1], completed()[-1]) > end, "the subject completes tasks again")
        finally:
            is_over.set()
        producer.result()
    subject.ask("stop", graceMs=10_000)
    subject.end()
    leader.start()
    leader.wait_ready()
    return longest_gap(created, begun, end), longest_gap(completed(), begun, end)


def longest_gap(times: list[float], begun: float, end: float) -> float:
    """Returns the longest gap between two successive times that overlaps the time from `begun` to `end`."""
    return max(later - earlier for earlier, later in itertools.pairwise(times) if later > begun and earlier < end)


def describe(gaps: tuple[float, ...]) -> str:
    """Returns the median and the longest of gaps in seconds."""
    return f"median {statistics.median(gaps) * 1000:.0f} ms, longest {max(gaps) * 1000:.0f} ms"

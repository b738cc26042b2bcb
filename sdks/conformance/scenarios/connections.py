"""Short-lived clients, and connections, routes and nodes that stop working."""

import threading
import time

from harness import (
    IS_TIMED,
    LONGEST,
    PASS,
    Balancer,
    Call,
    HAProxy,
    Nginx,
    Run,
    Treatment,
    expect,
    expect_equal,
    expect_timely,
    until,
)

from .catalog import balanced_scenario, scenario
from .steps import (
    ENDLESS_MS,
    MANY_ATTEMPTS,
    SESSION_KEY,
    completed,
    completed_once,
    repeated_only_after_expiry,
    returns,
    sleeps,
    work,
)


@balanced_scenario
def fresh_clients(run: Run, kind: type[Balancer]) -> None:
    """Uses one session, and keeps no descriptors or threads, with a new client for each request."""
    proxy = run.proxy(run.server, lambda _: PASS)
    subject = run.subject(run.balancer(kind, proxy).url)
    tasks: list[str] = []

    def resources_after(clients: int) -> int:
        tasks.extend(subject.create(run.queue, returns({}), fresh=True) for _ in range(clients))
        return subject.resources()

    # A runtime starts some threads late, and may end those of a client a moment after its closing.
    limit = resources_after(10) + 20
    is_bounded = any(resources_after(40) <= limit for _ in range(3))
    expect(is_bounded, f"{len(tasks)} closed clients leave {subject.resources()} descriptors and threads; the limit is {limit}")
    expect_equal(len({name for call in proxy.calls for name, _, _ in SESSION_KEY.findall(call.body)}), 1, "number of sessions")
    work(subject, run.queue, slots=10)
    completed_once(run.server, run.queue, tasks)


@balanced_scenario
def silent(run: Run, kind: type[Balancer]) -> None:
    """Opens a new connection after one timeout if all its connections have become silent."""
    all_open = threading.Event()
    silenced: set[object] = set()
    dropped: list[Call] = []

    def hold(_answer: bytes) -> None:
        all_open.wait(LONGEST)

    def treat(call: Call) -> Treatment:
        if call.connection not in silenced:
            return Treatment(before_answer=hold)
        dropped.append(call)
        return Treatment(delay=ENDLESS_MS / 1000, is_request_lost=True)

    # It stands for a NAT gateway that forgets its connections.
    gateway = run.proxy(run.balancer(kind, run.server), treat)
    subject = run.subject(gateway.url)
    sent: list[int] = []
    for _ in range(8):
        sent.append(subject.send("create", queue=run.queue, payload=returns({})))
        until(lambda: len(gateway.calls) >= len(sent), "the subject opens a further connection")
    all_open.set()
    tasks = [subject.success(number)["task"] for number in sent]
    silenced.update(call.connection for call in gateway.calls)
    tasks.append(subject.create(run.queue, returns({})))
    sent = [subject.send("create", queue=run.queue, payload=returns({})) for _ in range(8)]
    tasks += [subject.success(number)["task"] for number in sent]
    work(subject, run.queue)
    completed_once(run.server, run.queue, tasks)
    expect(len(dropped) <= 1, f"the subject sent {len(dropped)} requests on silent connections")


@balanced_scenario
def brief_404(run: Run, kind: type[Balancer]) -> None:
    """Repeats creations, claims and results while the proxy has no route."""
    balancer = run.balancer(kind, run.server)
    subject = run.subject(balancer.url)
    work(subject, run.queue)
    running = subject.create(run.queue, sleeps(1_000), maxAttempts=1)
    subject.event("started", running)
    balancer.set_route(exists=False)
    one = subject.send("create", queue=run.queue, payload=returns({}))
    many = subject.send("createMany", queue=run.queue, payloads=[returns({})] * 2)
    until(lambda: {"/v1/codeq/tasks", "/v1/codeq/tasks/batch"} <= balancer.paths(404), "the proxy refuses both creations")
    until(lambda: any("/claim" in path for path in balancer.paths(404)), "the proxy refuses a claim")
    subject.event("finished", running)
    # An SDK that repeats only once or twice gives up within this time.
    time.sleep(1)
    balancer.set_route(exists=True)
    tasks = [running, subject.success(one)["task"], *subject.success(many)["tasks"]]
    expect_equal(subject.events("ended") + subject.events("interrupted"), [], "ends of the worker and interruptions")
    completed_once(run.server, run.queue, tasks)


@scenario
def frozen_nodes(run: Run) -> None:
    """Sends only probes to a frozen node from a new process or a new client, for each of three nodes."""
    cluster = run.cluster()
    proxies = [run.proxy(node, lambda _: PASS) for node in cluster.nodes]
    urls = [run.balancer(HAProxy, proxies[0]).url, run.balancer(Nginx, proxies[1]).url, proxies[2].url]
    creation = {"queue": run.queue, "payload": returns({}), "maxAttempts": MANY_ATTEMPTS}
    old = run.subject(",".join(urls), "secret")
    tasks = [old.ask("create", **creation)["task"]]
    started = []
    for turn, node in enumerate(cluster.nodes):
        # Both prefer this node: the new process lists it first, and the old one has used it last.
        new = run.subject(",".join(urls[turn:] + urls[:turn]), "secret")
        if IS_TIMED:
            time.sleep(2)  # The start of the process does not count.
        with node.paused():
            proxies[turn].calls.clear()
            sent = [(new, new.send("create", **creation)), (old, old.send("create", fresh=True, **creation))]
            cluster.leader(without=node)
            elected = time.monotonic()
            tasks += [subject.success(number)["task"] for subject, number in sent]
            took = time.monotonic() - elected
            expect_timely(took < 1, f"with node {turn + 1} frozen, the creations took {took:.1f} s beyond the election")
            # A stall can cause an election, which can lose the answer to a claim.
            work(new, run.queue, lease_ms=30_000)
            for task in tasks:
                completed(new, task)
            new.ask("stop", graceMs=ENDLESS_MS)
            found = {(call.method, call.path, call.authorization) for call in proxies[turn].calls}
            expect_equal(found - {("GET", "/healthz", "")}, set(), f"requests to the frozen node {turn + 1}, other than probes")
        started += new.events("started")
        old.kill()
        old = new
        # The next turn needs this node for a majority. The list waits until it has caught up.
        listed = node.tasks(run.queue)
        expect_equal(sorted(task["id"] for task in listed), sorted(tasks), "tasks")
        expect_timely(all(task["attempts"] == 1 for task in listed), "a task has lost an attempt")
    repeated_only_after_expiry(cluster.leader(), started)

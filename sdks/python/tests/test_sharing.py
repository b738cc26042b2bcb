"""Concurrent creations share a request. A proxy before a real server records and disturbs the requests.

The groups of threads do not depend on time: the proxy holds earlier requests, and a group waits until it is full.
"""

import asyncio
import json
import multiprocessing
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest
from harness import LONGEST, PASS, Answer, Call, Run, Server, Treatment, problem, until

from codeq import Codeq, Creation, Middleware, NewTask, OutcomeUnknown, Refused, Task, Unavailable
from codeq.sharing.group import TASK_BYTES_MAX
from codeq.sharing.threads import REQUESTS_MAX

SIZE = 4
"""The number of tasks that fill a group."""


class Scene:
    def __init__(self, run: Run, server: Server, retry_for: float = 30) -> None:
        """Connects an application through a proxy."""
        self.queue, self.server = run.queue, server
        self.treatment = PASS
        """What happens to each shared request."""
        self.released = threading.Event()
        self.proxy = run.proxy(server, self._treat)
        self.app = Codeq(self.proxy.url, timeout=LONGEST, retry_for=retry_for)

    def _treat(self, call: Call) -> Treatment:
        if b'"held"' in call.body:
            return Treatment(before_answer=self.hold)
        return self.treatment if "/batch" in call.path else PASS

    def hold(self, _answer: bytes) -> None:
        self.released.wait(LONGEST)

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Keeps `REQUESTS_MAX` requests in flight, so that the creations of threads form groups."""
        with ThreadPoolExecutor(REQUESTS_MAX) as pool:
            held = [pool.submit(self.app.create, "python.held", "held") for _ in range(REQUESTS_MAX)]
            try:
                until(lambda: sum(b'"held"' in call.body for call in self.proxy.calls) == REQUESTS_MAX, "the requests are held")
                yield
            finally:
                self.released.set()
        assert all(each.result().id for each in held)

    def tasks(self) -> list[NewTask]:
        return [NewTask(self.queue, number) for number in range(SIZE)]

    def sizes(self) -> list[int]:
        """Returns the number of tasks in each request, except for those of `busy`."""
        return [len(json.loads(call.body).get("tasks", [0])) for call in self.proxy.calls if b'"held"' not in call.body]

    def stored(self) -> list[str]:
        return sorted(task["id"] for task in self.server.tasks(self.queue))


Together = Callable[[Scene, Sequence[NewTask]], list[Any]]


def in_threads(scene: Scene, tasks: Sequence[NewTask]) -> list[Any]:
    with scene.busy(), ThreadPoolExecutor(len(tasks)) as pool:
        calls = [pool.submit(scene.app.create, task.queue, task.payload, **task.options) for task in tasks]
        return [call.exception() or call.result().task for call in calls]


def in_a_loop(scene: Scene, tasks: Sequence[NewTask]) -> list[Any]:
    async def create(task: NewTask) -> Task:
        return (await scene.app.acreate(task.queue, task.payload, **task.options)).task

    async def play() -> list[Any]:
        return await asyncio.gather(*map(create, tasks), return_exceptions=True)

    return asyncio.run(play())


both_ways = pytest.mark.parametrize("together", [in_threads, in_a_loop])


@pytest.fixture
def run(servers: Run, server: Server, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    monkeypatch.setattr("codeq.sharing.group.BATCH_MAX", SIZE)
    monkeypatch.setattr("codeq.sharing.threads.GATHER_MAX", 10 * LONGEST)
    with servers.scene(request.node.name.replace("[", ".").replace("]", "")):
        yield servers


@pytest.fixture
def scene(run: Run, server: Server) -> Scene:
    return Scene(run, server)


def test_a_single_call_waits_for_nothing(scene: Scene) -> None:
    scene.app.create(scene.queue, 1)
    asyncio.run(scene.app.acreate(scene.queue, 2))
    assert [call.path for call in scene.proxy.calls] == ["/v1/codeq/tasks?redirect=false"] * 2


@both_ways
def test_each_call_gets_its_own_task_and_warnings(scene: Scene, together: Together) -> None:
    tasks = scene.tasks()
    tasks[1].options["priority"] = 12
    created = together(scene, tasks)
    assert scene.sizes() == [SIZE]
    assert [scene.app.get(task.id).payload for task in created] == [task.payload for task in created] == list(range(SIZE))
    assert [[warning.field for warning in task.warnings] for task in created] == [[], ["priority"], [], []]


@both_ways
@pytest.mark.parametrize(("options", "field"), [({"webhook": "no"}, "webhook"), ({"priority": "high"}, "priority")])
def test_a_refused_task_harms_no_other(scene: Scene, together: Together, options: Any, field: str) -> None:
    """The server refuses only the item with the webhook, but the whole request with the wrong type."""
    *created, refusal = together(scene, [*scene.tasks()[1:], NewTask(scene.queue, 0, **options)])
    assert isinstance(refusal, Refused)
    assert (refusal.definite, refusal.problem.field) == (True, field)
    assert scene.stored() == sorted(task.id for task in created)


@both_ways
def test_a_large_task_has_its_own_request(scene: Scene, together: Together) -> None:
    together(scene, [NewTask(scene.queue, "x" * TASK_BYTES_MAX), *scene.tasks()])
    assert sorted(scene.sizes()) == [1, SIZE]


@both_ways
@pytest.mark.parametrize(
    "treatment",
    [Treatment(is_answer_lost=True), problem(503, "no_leader"), Treatment(answer=Answer(200, {}, b'{"results":[]}'))],
    ids=["lost", "unavailable", "invalid"],
)
def test_each_call_retries_alone_with_its_key(scene: Scene, together: Together, treatment: Treatment) -> None:
    scene.treatment = treatment
    created = together(scene, scene.tasks())
    assert scene.sizes() == [SIZE] + [1] * SIZE
    assert scene.stored() == sorted(task.id for task in created)
    assert [task.payload for task in created] == list(range(SIZE))


@both_ways
def test_without_retries_each_call_learns_whether_its_task_may_exist(run: Run, server: Server, together: Together) -> None:
    unknown = json.dumps({"results": [{"status": 504, "code": "outcome_unknown", "definite": False}] * SIZE}).encode()
    for treatment, error in (
        (Treatment(is_answer_lost=True), OutcomeUnknown),
        (Treatment(answer=Answer(200, {}, unknown)), OutcomeUnknown),
        (problem(503, "no_leader"), Unavailable),
    ):
        scene = Scene(run, server, retry_for=0)
        scene.treatment = treatment
        assert [type(each) for each in together(scene, scene.tasks())] == [error] * SIZE


def test_groups_shrink_to_the_limit_of_the_server(run: Run) -> None:
    scene = Scene(run, run.own_server("--limits-batch-create", "2"))
    for _ in range(2):
        in_a_loop(scene, scene.tasks())
    assert scene.sizes() == [SIZE, 1, 1, 1, 1, 2, 2]
    assert len(scene.stored()) == 2 * SIZE


def test_calls_share_a_request_only_within_their_trace(scene: Scene) -> None:
    parents = [f"00-{digit * 32}-{digit * 16}-01" for digit in "12"]
    seen: list[object] = []

    class Tracing(Middleware):
        @contextmanager
        def around_create(self, creation: Creation) -> Iterator[None]:
            creation.headers["traceparent"] = parents[int(str(creation.tasks[0].payload)) % 2]
            yield
            seen.append([task.payload for task in creation.created])

    scene.app.use(Tracing())
    assert [task.trace_parent for task in in_a_loop(scene, scene.tasks())] == parents * 2
    assert (scene.sizes(), sorted(seen, key=str)) == ([2, 2], [[0], [1], [2], [3]])


def test_a_request_keeps_the_order_of_its_calls(scene: Scene) -> None:
    in_a_loop(scene, [NewTask(scene.queue, number, ordering_key="a") for number in range(SIZE)])
    assert [task["payload"] for task in json.loads(scene.proxy.calls[0].body)["tasks"]] == list(range(SIZE))


@pytest.mark.parametrize("is_sent", [False, True])
def test_a_cancelled_call_harms_no_other(run: Run, server: Server, is_sent: bool) -> None:
    scene = Scene(run, server, retry_for=0)
    scene.treatment = Treatment(before_answer=scene.hold)

    async def play() -> list[object]:
        first, *others = (asyncio.create_task(scene.app.acreate(scene.queue, number)) for number in range(SIZE))
        await (asyncio.to_thread(until, scene.sizes, "the request is sent") if is_sent else asyncio.sleep(0))
        first.cancel()
        await asyncio.wait([first])
        scene.released.set()
        return [first.cancelled(), *(handle.task.payload for handle in await asyncio.gather(*others))]

    assert asyncio.run(play()) == [True, 1, 2, 3]
    assert scene.sizes() == [SIZE if is_sent else SIZE - 1]


def test_a_request_ends_with_its_last_call(scene: Scene) -> None:
    scene.treatment = Treatment(before_answer=scene.hold)

    async def play() -> list[bool]:
        calls = [asyncio.create_task(scene.app.acreate(scene.queue, number)) for number in range(SIZE)]
        await asyncio.to_thread(until, scene.sizes, "the request is sent")
        for call in calls:
            call.cancel()
        ended, _ = await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
        return [task.cancelled() for task in ended]

    assert asyncio.run(play()) == [True] * (SIZE + 1)
    scene.released.set()


def test_an_interrupted_thread_harms_no_other(run: Run, server: Server) -> None:
    """The handler of the signal also creates a task, while its own thread waits for a shared request."""
    scene, interrupted = Scene(run, server, retry_for=0), threading.Event()

    def interrupt(_answer: bytes) -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)
        interrupted.wait(LONGEST)

    def on_signal(*_: object) -> None:
        scene.app.create(scene.queue, "of the handler")
        raise KeyboardInterrupt

    scene.treatment = Treatment(before_answer=interrupt)
    previous = signal.signal(signal.SIGUSR1, on_signal)
    try:
        with scene.busy(), ThreadPoolExecutor(SIZE) as pool:
            others = [pool.submit(scene.app.create, scene.queue, number) for number in range(1, SIZE)]
            with pytest.raises(KeyboardInterrupt):
                scene.app.create(scene.queue, 0)
            interrupted.set()
            assert [call.result().task.payload for call in others] == [1, 2, 3]
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert scene.sizes() == [SIZE, 1]


def test_a_slow_request_does_not_hold_up_later_calls(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("codeq.sharing.threads.GATHER_MAX", 0.01)
    with scene.busy():
        assert scene.app.create(scene.queue, 1).id


def test_a_forked_process_neither_waits_for_nor_sends_the_calls_of_its_parent(scene: Scene) -> None:
    with ThreadPoolExecutor(1) as pool, scene.busy():
        waiting = pool.submit(scene.app.create, scene.queue, "of the parent")
        until(lambda: vars(scene.app._transport)["_threads"]._process._open, "the call waits in a group")
        process = multiprocessing.get_context("fork").Process(target=scene.app.create, args=[scene.queue, "of the child"])
        process.start()
        process.join()
        assert (process.exitcode, scene.sizes()) == (0, [1])
    assert waiting.result().task.payload == "of the parent"
    assert scene.sizes() == [1, 1]


GREENLETS = """
import sys
{patch}
from codeq import Codeq
from codeq.sharing import threads

threads.GATHER_MAX = 3600
app = Codeq(sys.argv[1], retry_for=0)
calls = [spawn(app.create, sys.argv[2], number) for number in range(20)]
sleep(0)
calls.pop(threads.REQUESTS_MAX).kill()
print(*(result(call).task.payload for call in calls))
"""
PATCHES = {
    "gevent": "from gevent import Greenlet, monkey, sleep, spawn; monkey.patch_all(); result = Greenlet.get",
    "eventlet": "from eventlet import monkey_patch, sleep, spawn; monkey_patch(); result = lambda call: call.wait()",
    "gevent-sockets": "from gevent import Greenlet, monkey, sleep, spawn; monkey.patch_all(thread=False); result = Greenlet.get",
}


@pytest.mark.parametrize("library", PATCHES)
def test_greenlets(scene: Scene, library: str) -> None:
    """The greenlet that opens the group is killed. Without patched threads, greenlets cannot wait for each other."""
    program = GREENLETS.format(patch=PATCHES[library])
    printed = subprocess.check_output([sys.executable, "-c", program, scene.proxy.url, scene.queue], text=True)
    assert printed.split() == [str(number) for number in range(20) if number != REQUESTS_MAX]
    assert max(scene.sizes()) == (1 if library == "gevent-sockets" else 19 - REQUESTS_MAX)

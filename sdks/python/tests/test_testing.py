"""The test mode."""

import asyncio

import pytest

from codeq import Backoff, Codeq, Fail, Interruption, Refused, Release, Retry, TaskFailed, current_job

app = Codeq()


@app.task("double")
def double(number: int) -> int:
    return 2 * number


@app.task("adouble")
async def adouble(number: int) -> int:
    await asyncio.sleep(0)
    return (await double.acall(number=number)) if number > 100 else 2 * number


@app.task(max_attempts=3)
def flaky(fails: int, how: str = "retry") -> int:
    job = current_job()
    if job.attempt <= fails:
        raise {"retry": Retry("later", after=3600), "fail": Fail("never"), "error": ValueError("bad")}[how]
    return job.attempt


def test_a_call_runs_the_function_and_checks_the_payload() -> None:
    with app.testing():
        assert double.call(4) == 8
        assert adouble.call(number=4) == 8
        with pytest.raises(TaskFailed, match=r'invalid payload: payload\.number must be an integer, not "4"'):
            double.call("4")  # type: ignore[arg-type]


def test_tasks_wait_until_the_test_runs_them() -> None:
    with app.testing() as server:
        double.options(delay=60).create(1)
        handle = flaky.create(fails=2)
        assert [task.state for task in server.tasks()] == ["DELAYED", "READY"]
        assert [task.result for task in server.run()] == [{"value": 2}, {"value": 3}]
        assert handle.result() == 3
        assert server.run() == []


def test_attempts_and_failures_are_as_at_the_server() -> None:
    with app.testing() as server:
        for how, state, attempts, error in [
            ("retry", "DEAD", 3, "later"),
            ("fail", "FAILED", 1, "never"),
            ("error", "DEAD", 3, "ValueError: bad"),
        ]:
            with pytest.raises(TaskFailed) as failure:
                flaky.call(fails=9, how=how)
            task = failure.value.task
            assert (task.state, task.attempts, task.error) == (state, attempts, error)
        assert len(server.tasks("flaky")) == 3


def test_keys_cancels_and_refusals() -> None:
    with app.testing() as server:
        first = double.options(key="one").create(1)
        assert double.options(key="one").create(1).id == first.id
        assert first.cancel().state == "CANCELLED"
        with pytest.raises(Refused, match="already_finished"):
            first.cancel()
        with pytest.raises(Refused, match="invalid_command"):
            app.create("no spaces", {})
        with pytest.raises(TimeoutError):
            app.create("elsewhere", {}).result(timeout=0)
        assert [task.queue for task in server.tasks()] == ["double", "elsewhere"]


def test_a_key_can_be_bound_until_the_end_of_its_task() -> None:
    with app.testing() as server:
        unique = double.options(key="report", key_mode="untilEnded")
        first = unique.create(1)
        assert unique.create(2).id == first.id
        server.run()
        assert unique.create(3).id != first.id
        replacing = double.options(key="index", key_mode="replace", delay=60)
        states = [app.get(task.id).state for task in [replacing.create(1), replacing.create(2)]]
        assert states == ["CANCELLED", "DELAYED"]


def test_a_task_shows_its_options_and_its_progress() -> None:
    other = Codeq()

    @other.task("video", labels={"customer": "7"}, backoff=Backoff(base=1))
    def cut(scenes: int) -> None:
        current_job().progress(100 // scenes, "scene 1")

    with other.testing() as server:
        cut.create(2)
        [task] = server.run()
    assert (task.progress, task.progress_text, task.labels["customer"]) == (50, "scene 1", "7")


def test_the_asyncio_methods() -> None:
    async def play() -> None:
        with app.testing():
            assert await adouble.acall(4) == 8
            assert await adouble.acall(400) == 800
            handle = await double.acreate(5)
            assert await handle.aresult() == 10
            assert (await app.aget(handle.id)).state == "COMPLETED"

    asyncio.run(play())


def test_a_task_that_is_always_returned_ends_the_test() -> None:
    other = Codeq()

    @other.task("boomerang")
    def boomerang() -> None:
        raise Release

    with other.testing(), pytest.raises(RuntimeError, match="returned task"):
        boomerang.call()


def test_mistakes_are_reported_at_once() -> None:
    with pytest.raises(ValueError, match="already has the function"):
        app.task("double")(double.function)
    with pytest.raises(TypeError, match="with parentheses"):
        app.task(double.function)  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="no task for the queue 'other'"):
        app.worker(["other"])
    with pytest.raises(ValueError, match="has no tasks"):
        Codeq().worker()
    with pytest.raises(RuntimeError, match="only in a handler"):
        current_job()
    with app.testing(), pytest.raises(TypeError, match="dely"):
        app.create("double", {}, dely=3)  # type: ignore[call-arg]
    with app.testing(), pytest.raises(TypeError, match="object cannot be converted to JSON"):
        app.create("double", object())
    assert double(3) == 6
    assert Interruption("cancelled") is Interruption.CANCELLED

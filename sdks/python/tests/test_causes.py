"""A failed attempt reports the type and the stack of its exception."""

import json
import re
from collections.abc import Callable

import pytest
from harness import until

from codeq import Codeq, Fail, Retry, TaskFailed
from codeq.causes import STACK_MAX, describe, stack_of


def failure_of(app: Codeq, function: Callable[[], None]) -> TaskFailed:
    task = app.task(f"python.causes.{function.__name__}", max_attempts=1)(function)
    with app.worker(), pytest.raises(TaskFailed) as failed:
        task.call()
    return failed.value


def parse() -> None:
    try:
        raise KeyError("customer")
    except KeyError:
        raise json.JSONDecodeError("Expecting value", "", 0)  # noqa: B904 - the implicit chain is tested


def give_up() -> None:
    raise Fail("no such user")


def try_later() -> None:
    raise Retry("busy")


def give_up_with_cause() -> None:
    try:
        raise KeyError("customer")
    except KeyError as error:
        raise Fail("no such user") from error


def test_the_task_and_its_history_show_the_type_and_the_chain_of_causes(app: Codeq) -> None:
    failed = failure_of(app, parse)
    assert failed.task.error == "JSONDecodeError: Expecting value: line 1 column 1 (char 0)"
    assert failed.error_type == app.get(failed.task.id).error_type == "json.decoder.JSONDecodeError"
    assert re.fullmatch("Traceback .*in parse.*KeyError: 'customer'.*JSONDecodeError: .*", failed.error_stack or "", re.DOTALL)
    [group] = until(lambda: app.dead_letters.groups(queue=failed.task.queue).groups, "the dead letter is listed")
    assert group.error_type == failed.error_type
    [entry] = [each for each in app.history(failed.task.id) if each.error_type]
    assert "Traceback" in (entry.error_stack or "")


@pytest.mark.parametrize("function", [give_up, try_later])
def test_a_deliberate_outcome_has_only_its_text(app: Codeq, function: Callable[[], None]) -> None:
    failed = failure_of(app, function)
    assert (failed.error_type, failed.error_stack) == (None, None)


def test_a_deliberate_outcome_names_its_cause(app: Codeq) -> None:
    failed = failure_of(app, give_up_with_cause)
    assert (failed.task.error, failed.error_type) == ("no such user", "KeyError")
    assert "direct cause" in (failed.error_stack or "")


def test_the_test_mode_shows_them_too() -> None:
    app = Codeq()
    with app.testing(), pytest.raises(TaskFailed) as failed:
        app.task()(parse).call()
    assert failed.value.error_type == "json.decoder.JSONDecodeError"
    assert "in parse" in (failed.value.error_stack or "")


@pytest.mark.parametrize("padding", range(3))
def test_long_texts_are_cut_between_characters(padding: int) -> None:
    kind = type("x" * padding + "€" * 100, (Exception,), {"__module__": "__main__"})
    with pytest.raises(kind) as raised:
        raise kind("€" * STACK_MAX + "x" * padding)
    members, whole = describe(raised.value, raised.value), stack_of(raised.value)
    assert members["errorType"] == "x" * padding + "€" * ((256 - padding) // 3)
    assert STACK_MAX - 10 < len(members["errorStack"].encode()) <= STACK_MAX
    head, missing, tail = re.split(r"\n\.\.\. (\d+) bytes are missing \.\.\.\n", members["errorStack"])
    assert whole.startswith(head)
    assert whole.endswith(tail)
    assert len((head + tail).encode()) + int(missing) == len(whole.encode())

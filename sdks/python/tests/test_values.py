"""A value arrives as it was sent, or the producer says that it does not."""

import asyncio
import pickle
from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, NotRequired

import pytest
from pydantic import BaseModel, ConfigDict, Field, SecretStr
from typing_extensions import TypedDict

from codeq import Codeq, Mismatch, Refused, TaskFailed, TaskFunction, current_job


@dataclass
class Mail:
    to: str


@dataclass
class Letter:
    to: str
    street: str = ""


@dataclass
class Call:
    to: str


@dataclass
class Order:
    notify: list[Mail | Call]


class Point(NamedTuple):
    x: int
    at: Path


class Extended(TypedDict):
    name: str
    note: NotRequired[str]


class Strict(BaseModel):
    model_config = ConfigDict(strict=True)
    at: datetime


class Aliased(BaseModel):
    user_id: int = Field(0, serialization_alias="userId")


class Outer(BaseModel):
    inner: Aliased


class Login(BaseModel):
    password: SecretStr


def echo(app: Codeq, hint: Any) -> TaskFunction[..., Any, Any]:
    def function(value, other=None):  # type: ignore[no-untyped-def]
        return value

    function.__annotations__ = {"value": hint, "return": hint}
    return app.task("echo")(function)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (dict[int, str], {7: "a"}),
        (Mail | Letter, Letter("ada", "Main")),
        (Letter | Mail, Mail("ada")),
        (Strict, Strict(at=datetime(2030, 1, 1, tzinfo=UTC))),
        (Aliased, Aliased(user_id=7)),
        (Extended, {"name": "ada"}),
        (OrderedDict[str, int], OrderedDict(b=1, a=2)),
        (Iterable[int], [1, 2]),
        (Point, Point(1, Path("a/b"))),
        (timedelta, timedelta(days=1, microseconds=1)),
        (bytes, b"\xff\0"),
        (dict, {"value": 3}),
        (dict, {}),
        (Any, None),
        (Any, 3),
        (dict[str, int] | None, {"value": 3}),
        (dict[str, int] | None, None),
    ],
)
def test_values_arrive_and_come_back(hint: Any, value: object) -> None:
    app = Codeq()
    with app.testing():
        result = echo(app, hint).call(value)
    assert (result, type(result)) == (value, type(value))


@pytest.mark.parametrize(
    ("hint", "value", "error", "message"),
    [
        (int, "7", Mismatch, "payload.value must be an integer"),
        (Mail | Call, Call("ada"), Mismatch, "is a Call, but would arrive as a Mail"),
        (Order, Order([Call("ada")]), Mismatch, "is a Call, but would arrive as a Mail"),
        (Outer, Outer(inner=Aliased(user_id=7)), Mismatch, "payload.value.inner.user_id would not arrive"),
        ("Unknown", 1, TypeError, "must exist at run time"),
    ],
)
def test_prepare_refuses_what_would_not_arrive_and_create_warns(
    hint: Any, value: object, error: type[Exception], message: str, caplog: pytest.LogCaptureFixture
) -> None:
    app = Codeq()
    function = echo(app, hint)
    with pytest.raises(error, match=message):
        function.prepare(value)
    with app.testing():
        assert function.create(value).id != function.create(value).id
    [warning] = caplog.messages
    assert message in warning


@pytest.mark.parametrize("method", ["create", "acreate", "call", "acall"])
@pytest.mark.parametrize(
    ("hint", "value", "error", "message"),
    [
        (int, "7", Mismatch, "payload.value must be an integer"),
        (Mail | Call, Call("ada"), Mismatch, "is a Call, but would arrive as a Mail"),
        (list[Login], [Login(password=SecretStr("x"))], TypeError, "would arrive as asterisks"),
        ("Unknown", 1, TypeError, "must exist at run time"),
    ],
)
def test_a_strict_producer_creates_no_task_that_would_not_arrive(
    method: str, hint: Any, value: object, error: type[Exception], message: str
) -> None:
    app = Codeq(strict=True)
    send = getattr(echo(app, hint), method)
    with app.testing() as server, pytest.raises(error, match=message) as raised:
        asyncio.run(send(value)) if method.startswith("a") else send(value)
    assert server.tasks() == []
    assert isinstance(pickle.loads(pickle.dumps(raised.value)), TaskFailed) == (error is Mismatch and "call" in method)


def test_a_strict_producer_checks_the_item_of_a_function_that_takes_many() -> None:
    app = Codeq(strict=True)

    @app.task_many()
    def addresses(mails: list[Mail]) -> list[str]:
        return [each.to for each in mails]

    with app.testing():
        assert addresses.call(Mail("ada")) == "ada"
        with pytest.raises(Mismatch):
            addresses.create("ada")  # type: ignore[arg-type]


def test_a_secret_is_not_sent(caplog: pytest.LogCaptureFixture) -> None:
    app = Codeq()
    with app.testing():
        assert echo(app, Login).call(Login(password=SecretStr("x"))).password.get_secret_value() == "*" * 10
    assert caplog.text.count("Login has a secret that arrives as asterisks") == 1


def test_bytes_can_be_a_list_of_numbers() -> None:
    app = Codeq()
    with app.testing():
        assert echo(app, bytes).call([255, 0]) == b"\xff\0"


def test_only_typed_steps_follow_return_hints_that_fit(caplog: pytest.LogCaptureFixture) -> None:
    app = Codeq()

    async def fetch(user: int) -> Aliased:
        return Aliased(user_id=user)

    def wrong() -> int:
        return "7"  # type: ignore[return-value]

    @app.task()
    async def steps() -> None:
        job = current_job()
        assert await job.astep("plain", partial(fetch, 7)) == {"userId": 7}
        assert await job.astep("model", partial(fetch, 7), typed=True) == Aliased(user_id=7)
        assert await job.astep("no hint", lambda: fetch(7), typed=True) == {"userId": 7}
        assert job.step("wrong", wrong, typed=True) == "7"

    with app.testing():
        steps.call()
    assert "wrong stays JSON" in caplog.text


def test_a_record_of_another_class_arrives_as_the_one_that_the_hint_names() -> None:
    app = Codeq()
    with app.testing():
        assert echo(app, Mail).call(Call("ada")) == Mail("ada")


@pytest.mark.parametrize(("hint", "value", "read"), [(Any, {"value": 3}, 3), (Any, {}, None), (dict[str, int] | None, {}, None)])
def test_an_ambiguous_result_is_stored_unchanged_with_one_warning(
    hint: Any, value: object, read: object, caplog: pytest.LogCaptureFixture
) -> None:
    app = Codeq()
    function = echo(app, hint)
    with app.testing() as server:
        assert function.call(None) is None
        assert not caplog.records
        assert [function.call(value), function.call(value)] == [read, read]
    assert server.tasks()[-1].result == value
    [warning] = caplog.messages
    assert "a return hint such as dict" in warning


def test_defaults_stand_for_a_missing_payload() -> None:
    app = Codeq()

    @app.task()
    def search(filters: dict[str, int] = {"all": 1}) -> int:  # noqa: B006
        return filters["all"]

    with app.testing():
        assert search.call() == 1
        assert app.create("search", None).result() == {"value": 1}


def test_the_test_mode_refuses_what_the_server_refuses() -> None:
    app = Codeq()
    with app.testing():
        app.create("a", 1, key="k")
        with pytest.raises(Refused, match="idempotency_conflict"):
            app.create("a", 2, key="k")
        with pytest.raises(Refused, match="test mode does not support GET /v1/codeq/queues/a"):
            app.queues.get("a")

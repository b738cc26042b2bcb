"""A value arrives as it was sent, or the producer refuses it."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from pydantic import BaseModel, ConfigDict, Field, SecretStr
from typing_extensions import NotRequired, TypedDict

from codeq import Codeq, Mismatch, Refused, TaskFunction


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
        (Strict, Strict(at=datetime(2030, 1, 1, tzinfo=timezone.utc))),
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
        (Login, Login(password=SecretStr("x")), TypeError, "would arrive as asterisks"),
        ("Unknown", 1, TypeError, "must exist at run time"),
    ],
)
def test_the_producer_refuses_what_would_not_arrive(hint: Any, value: object, error: type[Exception], message: str) -> None:
    app = Codeq()
    with app.testing() as server, pytest.raises(error, match=message):
        echo(app, hint).create(value)
    assert server.tasks() == []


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

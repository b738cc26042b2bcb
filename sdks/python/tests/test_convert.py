"""Payloads and type hints."""

import json
import types
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, Never, TypedDict

import pytest
import typing_extensions
from pydantic import BaseModel

from codeq.convert import Mismatch, Parameters, as_result, dump, load


class Colour(Enum):
    RED = "red"


@dataclass
class Item:
    name: str
    price: Decimal
    tags: set[str] = field(default_factory=set)


class Address(TypedDict, total=False):
    city: str


class Model(BaseModel):
    size: int


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int | None, None),
        (list[Item], [Item("pen", Decimal("1.50"), {"blue"})]),
        (dict[str, Colour], {"a": Colour.RED}),
        (tuple[int, str], (1, "a")),
        (tuple[int, ...], (1, 2, 3)),
        (Sequence[int], [1, 2]),
        (Literal["a", "b"], "b"),
        (datetime, datetime(2030, 1, 2, tzinfo=UTC)),
        (date, date(2030, 1, 2)),
        (uuid.UUID, uuid.UUID(int=7)),
        (Address, {"city": "Graz"}),
        (Model, Model(size=3)),
        (Any, {"free": [1]}),
    ],
)
def test_values_come_back(hint: Any, value: object) -> None:
    assert load(hint, json.loads(dump(value))) == value


def test_a_typed_dict_keeps_only_the_extra_items_that_it_declares() -> None:
    typed_dict: Any = typing_extensions.TypedDict
    holidays = typed_dict("holidays", {"country": str}, extra_items=date)
    members = {"country": "AT", "easter": "2030-04-21"}
    for hint in (holidays, types.new_class("Inherited", (holidays,))):
        assert load(hint, members) == {"country": "AT", "easter": date(2030, 4, 21)}
    for options in ({}, {"closed": True}, {"extra_items": Never}):
        assert load(typed_dict("Country", {"country": str}, **options), members) == {"country": "AT"}


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (int, "1", 'value must be an integer, not "1"'),
        (int, True, "value must be an integer, not true"),
        (list[int], [1, "b"], 'value[1] must be an integer, not "b"'),
        (Item, {"name": "pen"}, "value lacks the member 'price'"),
        (Colour, "blue", "value is invalid: 'blue' is not a valid Colour"),
        (int | str, [], "value must be an integer, not [] or value must be a string, not []"),
    ],
)
def test_mismatches_name_the_place(hint: Any, value: object, message: str) -> None:
    with pytest.raises(Mismatch) as mismatch:
        load(hint, value)
    assert str(mismatch.value) == message


def test_a_payload_is_an_object_with_the_arguments() -> None:
    def function(to: str, copies: int = 1, **rest: Any) -> None: ...

    parameters = Parameters(function)
    assert parameters.payload("ada", urgent=True) == {"to": "ada", "urgent": True}
    assert parameters.arguments({"to": "ada", "urgent": True}) == {"to": "ada", "urgent": True}
    with pytest.raises(TypeError, match="missing a required argument: 'to'"):
        parameters.payload()
    with pytest.raises(Mismatch, match="payload lacks the member 'to'"):
        parameters.arguments({})


def test_arguments_are_bound_as_in_a_call() -> None:
    def function(to: str, copies: int = 1, *, urgent: bool = False) -> None: ...

    parameters = Parameters(function)
    # The same call gives the same text, in whatever order it names its arguments.
    assert dump(parameters.payload(urgent=True, to="ada")) == b'{"to":"ada","urgent":true}'
    with pytest.raises(TypeError, match="multiple values for argument 'to'"):
        parameters.payload("ada", to="bob")
    with pytest.raises(TypeError, match="too many positional arguments"):
        parameters.payload("ada", 2, True)
    with pytest.raises(TypeError, match="unexpected keyword argument 'cc'"):
        parameters.payload("ada", cc="bob")
    with pytest.raises(Mismatch, match="copies must be an integer"):
        parameters.check(parameters.payload("ada", True))


def test_a_single_record_is_the_payload() -> None:
    def dataclass_one(item: Item) -> None: ...
    def dict_one(item: dict[str, int]) -> None: ...
    def model_one(item: Model) -> None: ...

    cases: list[tuple[Callable[..., Any], object]] = [
        (dataclass_one, Item("pen", Decimal(1))),
        (dict_one, {"a": 1}),
        (model_one, Model(size=1)),
    ]
    for function, value in cases:
        parameters = Parameters(function)
        assert parameters.payload(value) is value
        assert parameters.arguments(json.loads(dump(value))) == {"item": value}


def test_parameters_need_names() -> None:
    with pytest.raises(TypeError, match="must be usable by its name"):
        Parameters(lambda *args: None)


def test_results_are_objects_at_the_server() -> None:
    assert [as_result(value) for value in ({"a": 1}, None, [1], "x")] == [b'{"a":1}', b"{}", b'{"value":[1]}', b'{"value":"x"}']

    def number() -> int: ...  # type: ignore[empty-body]
    def nothing() -> None: ...
    def record() -> dict[str, int]: ...  # type: ignore[empty-body]

    assert Parameters(number).result({"value": 3}) == 3
    assert Parameters(nothing).result({}) is None
    assert Parameters(record).result({"value": 3}) == {"value": 3}

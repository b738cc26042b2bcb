"""The import from `__future__` turns the type hints of an application's module into strings."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from typing import NotRequired, TypedDict

from codeq import Codeq, current_job


class Address(TypedDict):
    street: str
    since: NotRequired[date]


@dataclass
class Letter:
    to: list[Address]


def test_arguments_steps_and_results_follow_hints_that_are_strings() -> None:
    app, sent = Codeq(strict=True), Letter([{"street": "Main"}, {"street": "High", "since": date(2030, 1, 2)}])

    @app.task()
    def forward(letter: Letter) -> Letter:
        def copy() -> Letter:
            return letter

        assert current_job().step("copy", copy, typed=True) == sent
        return letter

    with app.testing():
        assert forward.call(sent) == sent

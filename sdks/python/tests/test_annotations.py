"""Type hints that Python evaluates on demand. This module must not import `annotations` from `__future__`."""

import functools
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from codeq import Codeq, current_job


@dataclass
class Mail:
    to: str


def test_a_hint_can_name_a_class_that_is_defined_after_the_function() -> None:
    app = Codeq(strict=True)

    @app.task()
    def answer(letter: Letter) -> Letter:
        return Letter(letter.street.upper())

    @dataclass
    class Letter:
        street: str

    with app.testing():
        assert answer.call(Letter("Main")) == Letter("MAIN")


def test_a_hint_that_never_exists_is_reported_at_the_first_use() -> None:
    @Codeq().task()
    def send(mail: Unknown) -> None:  # type: ignore[name-defined]  # noqa: F821
        pass

    with pytest.raises(TypeError, match="must exist at run time"):
        send.prepare(1)


@pytest.mark.parametrize("wrap", [functools.cache, Codeq().task()], ids=["cache", "task"])
def test_a_typed_step_follows_the_hint_of_a_wrapped_function(wrap: Callable[[Callable[[], Mail]], Callable[[], Mail]]) -> None:
    app = Codeq()

    def compose() -> Mail:
        return Mail("ada")

    @app.task()
    def steps() -> bool:
        return isinstance(current_job().step("compose", wrap(compose), typed=True), Mail)

    with app.testing():
        assert steps.call()

"""Type hints that Python evaluates on demand. This module must not import `annotations` from `__future__`."""

import functools
import inspect
from collections.abc import Callable
from dataclasses import dataclass

import pytest

import codeq.testing
from codeq import Codeq, current_job
from codeq.routes.base import Routes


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


def test_the_public_signatures_can_be_inspected() -> None:
    """`inspect.signature` evaluates hints. A public hint that names an import under `TYPE_CHECKING` must be a string."""
    exported = [getattr(codeq, name) for name in codeq.__all__] + [codeq.testing.TestServer]
    groups = [type(each) for each in vars(Codeq()).values() if isinstance(each, Routes)]
    for owner in exported + groups:
        members = inspect.getmembers(owner) if inspect.isclass(owner) else [("function", owner)]
        for name, member in members:
            if inspect.isfunction(member) and (name == "__init__" or not name.startswith("_")):
                inspect.signature(member)

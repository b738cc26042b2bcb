"""Two versions of an application side by side: their payloads and their schedules."""

import json
from dataclasses import dataclass
from typing import Any, TypedDict

import pytest
from harness import PASS, Run, problem, until
from pydantic import BaseModel, Field, RootModel

from codeq import Codeq, Mismatch, NewTask, TaskFailed
from codeq.convert import Parameters, dump


@dataclass
class Options:
    dry: bool = False
    days: int = 0


@dataclass
class Clashing:
    notify: bool = False
    days: int = 0


@dataclass
class Named:
    o: str = ""


@dataclass
class Nested:
    o: Nested | None = None


class Model(BaseModel):
    days: int = Field(0, alias="Days")


class Partial(TypedDict, total=False):
    days: int


def versions(hint: Any, *, is_strict: bool = False) -> tuple[Parameters, Parameters]:
    def first(o: Any) -> None: ...
    def second(o: Any, notify: bool = False) -> None: ...

    first.__annotations__["o"] = second.__annotations__["o"] = hint
    return Parameters(first, is_strict=is_strict), Parameters(second, is_strict=is_strict)


def passed(producer: Parameters, worker: Parameters, *arguments: object) -> dict[str, Any]:
    return worker.arguments(json.loads(dump(producer.payload(*arguments))))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Options, Options(True, 90)),
        (Clashing, Clashing(False, 90)),
        (Named, Named("x")),
        (Model, Model(Days=90)),
        (RootModel[dict[str, int]], RootModel[dict[str, int]]({"days": 90})),
        (Partial, {"days": 90}),
        (Partial, {}),
        (dict[str, int], {"days": 90}),
    ],
)
def test_workers_read_both_forms(hint: Any, value: object) -> None:
    old, new = versions(hint)
    assert (old.payload(value), new.payload(value)) == (value, {"o": value})
    assert [passed(producer, worker, value) for producer in (old, new) for worker in (old, new)] == [{"o": value}] * 4
    assert passed(new, old, value, True) == {"o": value}
    assert passed(new, new, value, True) == {"o": value, "notify": True}


def test_an_ambiguous_payload_has_the_form_of_the_worker(caplog: pytest.LogCaptureFixture) -> None:
    old, _ = versions(Nested)
    assert passed(old, old, Nested(Nested())) == {"o": Nested(Nested())}
    old, new = versions(dict)
    assert passed(old, new, {"days": 90}) == passed(new, new, {"days": 90}) == {"o": {"days": 90}}
    assert not caplog.messages
    assert passed(old, old, {"o": {}}) == {"o": {"o": {}}}
    assert "takes the whole payload" in caplog.text


@pytest.mark.parametrize("hint", [Options, Model])
@pytest.mark.parametrize("payload", [{"requestedBy": "ops"}, {"o": {"requestedBy": "ops"}}, {"o": 90}])
def test_a_record_without_a_known_member_has_its_defaults(hint: Any, payload: object, caplog: pytest.LogCaptureFixture) -> None:
    worker, _ = versions(hint)
    assert worker.arguments({}) == {"o": hint()}
    assert not caplog.messages
    assert worker.arguments(payload) == worker.arguments(payload) == {"o": hint()}
    [warning] = caplog.messages
    assert "runs with the defaults of its record" in warning


def test_defaults_replace_neither_an_invalid_field_nor_a_required_parameter() -> None:
    old, new = versions(Options)
    for worker, payload in [(old, {"days": "90"}), (old, {"o": {"days": "90"}}), (new, {"requestedBy": "ops"})]:
        with pytest.raises(Mismatch):
            worker.arguments(payload)
    with pytest.raises(Mismatch):
        versions(Named)[0].arguments({"o": {"requestedBy": "ops"}})


def test_only_a_strict_worker_fails_a_task_without_a_known_member() -> None:
    def days(o: Options) -> int:
        return o.days

    lenient, strict = Codeq(), Codeq(strict=True)
    for app in (lenient, strict):
        app.task()(days)
    with lenient.testing(), strict.testing():
        assert lenient.create("days", {"requestedBy": "ops"}).result() == {"value": 0}
        with pytest.raises(TaskFailed, match="FAILED: invalid payload: payload has no field of the parameter 'o'"):
            strict.create("days", {"requestedBy": "ops"}).result()


def test_a_strict_worker_does_not_replace_a_record_by_its_defaults() -> None:
    for worker in versions(Options, is_strict=True):
        assert worker.arguments({"days": 90, "added": 1}) == {"o": Options(days=90)}
        for payload in ({"renamed": {"days": 90}}, {"o": {"days": "90"}}, {"o": 90}):
            with pytest.raises(Mismatch):
                worker.arguments(payload)
    with pytest.raises(Mismatch):
        versions(dict)[1].arguments({"o": 90})


def test_an_added_scalar_does_not_fail_an_old_worker(caplog: pytest.LogCaptureFixture) -> None:
    assert Parameters(lambda days=0: None).arguments({"notify": True}) == {}
    assert "runs with its defaults" in caplog.text


def declaring(url: str, queue: str, name: str) -> Codeq:
    """Returns an application with a schedule for a queue that its worker does not process."""
    app = Codeq(url)
    app.task("python.declaring")(lambda: None)
    app.schedules.declare(name, NewTask(queue, None), cron="0 0 1 1 *")
    return app


def test_an_owner_deletes_a_renamed_schedule(servers: Run, app: Codeq) -> None:
    def names() -> list[tuple[str, str | None]]:
        return [(each.name, each.owner) for each in app.schedules.list("python.owned")]

    old, new = (declaring(servers.server.url, "python.owned", name) for name in ("old", "new"))
    assert old.schedules.set_owned("shop").in_effect
    with new.worker(schedule_owner="shop"):
        until(lambda: names() == [("new", "shop")], "the schedule is replaced")
    assert not old.schedules.set_owned("shop").in_effect
    assert names() == [("new", "shop")]


def test_a_refused_owner_is_declared_again(servers: Run, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr("codeq.worker.schedules.PAUSE_MAX", 0.01)
    with servers.scene("owner"):
        proxy = servers.proxy(servers.server, lambda call: problem(403, "missing_scope") if "owners" in call.path else PASS)
        with declaring(proxy.url, "python.refused", "a").worker(schedule_owner="refused"):
            until(lambda: sum("owners" in call.path for call in proxy.calls) > 2, "the worker tries again")
    assert "cannot declare the schedules of refused" in caplog.text

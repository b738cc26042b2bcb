"""Middleware, and its uses for OpenTelemetry and Sentry."""

import asyncio
import importlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import sentry_sdk
from harness import LONGEST
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from codeq import Codeq, Creation, Job, Middleware, TaskFailed
from codeq.opentelemetry import OpenTelemetry


class Notes(Middleware):
    def __init__(self, name: str, notes: list[str]) -> None:
        """Appends to `notes`."""
        self.name, self.notes = name, notes

    @contextmanager
    def around_create(self, creation: Creation) -> Iterator[None]:
        for task in creation.tasks:
            task.options["labels"] = {**task.options.get("labels", {}), self.name: "seen"}
        yield
        self.notes.append(f"{self.name} created {len(creation.created)}")

    @contextmanager
    def around_handler(self, job: Job) -> Iterator[None]:
        self.notes.append(f"{self.name} starts with {len(job.task.labels)} labels")
        try:
            yield
        except KeyError as error:
            self.notes.append(f"{self.name} saw {error}")
            raise


def test_middleware_surrounds_creations_and_handlers_in_order() -> None:
    app, notes = Codeq(), list[str]()
    app.use(Notes("outer", notes))
    app.use(Notes("inner", notes))

    @app.task(max_attempts=1)
    def fail() -> None:
        raise KeyError(7)

    with app.testing(), pytest.raises(TaskFailed, match="KeyError"):
        fail.call()
    assert notes == [
        *("inner created 1", "outer created 1"),
        *("outer starts with 2 labels", "inner starts with 2 labels"),
        *("inner saw 7", "outer saw 7"),
    ]


def test_a_trace_leads_from_the_producer_through_the_handlers(app: Codeq) -> None:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    app.use(OpenTelemetry(provider))
    second = app.task("python.second", max_attempts=1)(lambda: 1 // 0)

    @app.task("python.first")
    async def first() -> str:
        return (await second.acreate()).id

    with app.worker():
        app.wait(asyncio.run(first.acall()), LONGEST)
    spans: dict[str, Any] = {span.name: span for span in exporter.get_finished_spans()}
    chain = [spans[f"{what} python.{which}"] for which in ("first", "second") for what in ("send", "process")]
    assert [span.parent.span_id for span in chain[1:]] == [span.context.span_id for span in chain[:-1]]
    assert [span.status.is_ok for span in chain] == [True, True, True, False]


def test_the_example_for_sentry_sends_the_exception_with_its_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SENTRY_DSN", raising=False)
    monkeypatch.setattr(sentry_sdk, "init", lambda: None)
    example = importlib.import_module("sentry")
    monkeypatch.undo()
    events: list[Any] = []
    # `before_send` returns nothing, so no event leaves the process.
    sentry_sdk.init("http://key@127.0.0.1:1/1", before_send=lambda event, _: events.append(event), auto_enabling_integrations=False)
    try:
        with example.app.testing(), pytest.raises(TaskFailed):
            example.share.call(cents=1, people=0)
    finally:
        sentry_sdk.get_global_scope().set_client(None)
    assert (events[0]["tags"], events[0]["exception"]["values"][0]["type"]) == ({"queue": "shares"}, "ZeroDivisionError")

"""Spans for creations and handlers, in one trace. Needs the extra `codeq-client[opentelemetry]`.

app.use(OpenTelemetry())
"""

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from .hooks import Creation, Middleware
from .job import Job, Release
from .task import Task
from .version import VERSION

PROPAGATOR = TraceContextTextMapPropagator()
"""The server stores the W3C trace context, whichever propagators the program has configured."""


class OpenTelemetry(Middleware):
    """Makes the span of a handler a descendant of the span that created its task."""

    def __init__(self, provider: trace.TracerProvider | None = None) -> None:
        """Default: the global provider."""
        self._tracer = trace.get_tracer("codeq", VERSION, provider)

    @contextmanager
    def around_create(self, creation: Creation) -> Iterator[None]:
        """Records the span `send QUEUE`, and sends its context with the tasks."""
        queues = {task.queue for task in creation.tasks}
        queue = queues.pop() if len(queues) == 1 else None
        attributes = _attributes("send", queue, len(creation.tasks))
        with self._tracer.start_as_current_span(f"send {queue or 'batch'}", None, trace.SpanKind.PRODUCER, attributes) as span:
            PROPAGATOR.inject(creation.headers)
            yield
            if len(creation.created) == 1:
                span.set_attribute("messaging.message.id", creation.created[0].id)

    @contextmanager
    def around_handler(self, job: Job) -> Iterator[None]:
        """Records the span `process QUEUE`. A call with many tasks has a link to the creation of each, and no parent."""
        task = job.task
        attributes = _attributes("process", task.queue, len(job.group) or 1)
        if not job.group:
            attributes |= {"messaging.message.id": task.id, "codeq.attempt": task.attempts}
        links = [trace.Link(trace.get_current_span(_context(each.task)).get_span_context()) for each in job.group]
        parent = Context() if job.group else _context(task)
        released = None
        with self._tracer.start_as_current_span(f"process {task.queue}", parent, trace.SpanKind.CONSUMER, attributes, links):
            try:
                yield
            except Release as release:
                released = release  # It is no error of the span.
        if released:
            raise released


def _attributes(operation: str, queue: str | None, count: int) -> dict[str, str | int]:
    attributes: dict[str, str | int] = {
        "messaging.system": "codeq",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
    }
    if queue:
        attributes["messaging.destination.name"] = queue
    if count != 1:
        attributes["messaging.batch.message_count"] = count
    return attributes


def _context(task: Task) -> Context:
    headers = {"traceparent": task.trace_parent, "tracestate": task.trace_state}
    return PROPAGATOR.extract({name: value for name, value in headers.items() if value}, Context())

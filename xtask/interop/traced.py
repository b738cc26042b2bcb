"""Creates a task and handles it, with OpenTelemetry's SDK, and prints the ID of its trace. Arguments: server, queue."""

# mypy: disable-error-code="import-not-found"

import sys

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

from codeq import Codeq
from codeq.opentelemetry import OpenTelemetry


def main(server: str, queue: str) -> None:
    """The variables of the environment configure the exporter."""
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
    app = Codeq(server)
    app.use(OpenTelemetry(provider))

    @app.task(queue)
    def charge(order: int) -> int:
        return order

    with provider.get_tracer("shop").start_as_current_span("checkout") as span:
        task = charge.create(order=17)
    with app.worker():
        task.result(timeout=60)
    provider.shutdown()
    sys.stdout.write(f"{span.get_span_context().trace_id:032x}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])

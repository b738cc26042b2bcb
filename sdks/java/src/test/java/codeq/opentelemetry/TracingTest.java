package codeq.opentelemetry;

import static org.junit.jupiter.api.Assertions.assertEquals;

import codeq.Codeq;
import codeq.JobException;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.sdk.testing.junit5.OpenTelemetryExtension;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

@Timeout(600)
class TracingTest {
    @RegisterExtension
    static final OpenTelemetryExtension RECORDER = OpenTelemetryExtension.create();

    private final OpenTelemetry openTelemetry = RECORDER.getOpenTelemetry();

    /** The snippet of the README. */
    void example() {
        var tracing = new Tracing(openTelemetry);
        var codeq = tracing.instrument(Codeq.builder()).connect();
        codeq.worker().use(tracing).handle("mail", String.class, to -> "sent to " + to).start();
    }

    @Test
    void followsOneTraceFromProducerToHandler() throws Exception {
        var tracing = new Tracing(openTelemetry);
        var request = openTelemetry.getTracer("shop").spanBuilder("request").startSpan();
        try (var codeq = tracing.instrument(Codeq.builder()).inMemory()) {
            codeq.worker().use(tracing)
                    .consume("order", int.class, number -> codeq.create("mail", number))
                    .consume("mail", int.class, number -> {})
                    .start();
            var scope = request.makeCurrent();
            try (scope) {
                codeq.create("order", 17);
            }
            codeq.awaitIdle();
        }
        var parent = request.getSpanContext();
        for (var name : List.of("send order", "process order", "send mail", "process mail")) {
            var span = RECORDER.getSpans().stream().filter(each -> each.getName().equals(name)).findAny().orElseThrow();
            assertEquals(List.of(parent.getTraceId(), parent.getSpanId()), List.of(span.getTraceId(), span.getParentSpanId()), name);
            parent = span.getSpanContext();
        }
    }

    @Test
    void marksFailuresButNoReleases() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().use(new Tracing(openTelemetry)).consume("print", int.class, number -> {
                if (RECORDER.getSpans().size() < 2) {
                    throw RECORDER.getSpans().isEmpty() ? JobException.release() : new IOException("no paper");
                }
            }).start();
            codeq.create("print", 1).await();
        }
        var found = RECORDER.getSpans().stream().map(span -> span.getStatus().getStatusCode()).toList();
        assertEquals(List.of(StatusCode.UNSET, StatusCode.ERROR, StatusCode.UNSET), found);
    }
}

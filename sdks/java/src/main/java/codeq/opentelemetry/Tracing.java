package codeq.opentelemetry;

import codeq.Codeq;
import codeq.Job;
import codeq.JobException;
import codeq.JobMiddleware;
import codeq.NewTask;
import codeq.Task;
import codeq.TraceContext;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanBuilder;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.Function;

/**
 * Makes the span of a handler a descendant of the span that created its task.
 *
 * <pre>{@code
 * var tracing = new Tracing(openTelemetry);
 * var codeq = tracing.instrument(Codeq.builder()).connect();
 * codeq.worker().use(tracing).handle("mail", Mail.class, mail -> send(mail)).start();
 * }</pre>
 */
public final class Tracing implements JobMiddleware {
    /** The format that the server stores, whichever propagators the program has configured. */
    private static final TextMapPropagator W3C = W3CTraceContextPropagator.getInstance();
    private static final String PARENT = "traceparent";
    private static final String STATE = "tracestate";
    private static final String MESSAGE_ID = "messaging.message.id";
    private static final TextMapGetter<TraceContext> HEADERS = new TextMapGetter<>() {
        @Override
        @SuppressWarnings("deprecation") // Older versions of the API require this method.
        public Iterable<String> keys(TraceContext trace) {
            return List.of(PARENT, STATE);
        }

        @Override
        public String get(TraceContext trace, String name) {
            return trace == null ? null : name.equals(PARENT) ? trace.parent() : trace.state();
        }
    };

    private final Tracer tracer;

    /** Uses the tracer provider of {@code openTelemetry}. */
    public Tracing(OpenTelemetry openTelemetry) {
        tracer = openTelemetry.getTracer("codeq");
    }

    /**
     * Makes a client record the span {@code send QUEUE} for each call of {@code create} and {@code createMany}, and
     * send the current span with its calls.
     */
    public Codeq.Builder instrument(Codeq.Builder client) {
        return client.trace(Tracing::current).use(this::create);
    }

    /** Records the span {@code process QUEUE} for an attempt. */
    @Override
    public Object handle(Job job, Callable<Object> next) throws Exception {
        var span = builder("process", job.task().queue(), SpanKind.CONSUMER)
                .setParent(W3C.extract(Context.root(), job.task().trace(), HEADERS))
                .setAttribute(MESSAGE_ID, job.id())
                .setAttribute("codeq.attempt", job.attempt())
                .startSpan();
        return within(span, next::call);
    }

    private List<Task> create(List<NewTask> tasks, Function<List<NewTask>, List<Task>> next) {
        var queues = tasks.stream().map(NewTask::queue).distinct().toList();
        var span = builder("send", queues.size() == 1 ? queues.get(0) : null, SpanKind.PRODUCER).startSpan();
        if (tasks.size() != 1) {
            span.setAttribute("messaging.batch.message_count", tasks.size());
        }
        return within(span, () -> {
            var created = next.apply(tasks);
            if (created.size() == 1) {
                span.setAttribute(MESSAGE_ID, created.get(0).id());
            }
            return created;
        });
    }

    private static TraceContext current() {
        var headers = new HashMap<String, String>();
        W3C.inject(Context.current(), headers, Map::put);
        return headers.isEmpty() ? null : new TraceContext(headers.get(PARENT), headers.get(STATE));
    }

    /** {@code queue} is null for tasks of several queues. */
    private SpanBuilder builder(String operation, String queue, SpanKind kind) {
        var builder = tracer.spanBuilder(queue == null ? operation : operation + " " + queue)
                .setSpanKind(kind)
                .setAttribute("messaging.system", "codeq")
                .setAttribute("messaging.operation.name", operation)
                .setAttribute("messaging.operation.name", operation)
                .setAttribute("messaging.operation.type", operation);
        return queue == null ? builder : builder.setAttribute("messaging.destination.name", queue);
    }

    private interface Work<T, E extends Exception> {
        T run() throws E;
    }

    /** Ends a span after some work, with its exception. The release of a task is no failure. */
    private static <T, E extends Exception> T within(Span span, Work<T, E> work) throws E {
        var scope = span.makeCurrent();
        try (scope) {
            return work.run();
        } catch (Exception | Error failure) {
            if (!(failure instanceof JobException choice && choice.isRelease())) {
                span.recordException(failure).setStatus(StatusCode.ERROR, failure.toString());
            }
            throw failure;
        } finally {
            span.end();
        }
    }
}

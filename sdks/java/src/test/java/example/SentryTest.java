package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import codeq.Codeq;
import codeq.JobAttempt;
import codeq.NewTask;
import io.sentry.NoOpTransportFactory;
import io.sentry.Sentry;
import io.sentry.SentryEvent;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The README's example for Sentry. */
@Timeout(600)
class SentryTest {
    static void reportToSentry(JobAttempt attempt) {
        if (attempt.error() != null && attempt.outcome() != JobAttempt.Outcome.CANCELLED) {
            Sentry.captureException(attempt.error(), scope -> {
                scope.setTag("queue", attempt.task().queue());
                scope.setContexts("task", Map.of("id", attempt.task().id(), "attempt", attempt.task().attempts()));
            });
        }
    }

    @Test
    void capturesTheExceptionOfAHandler() throws Exception {
        var captured = new CompletableFuture<SentryEvent>();
        Sentry.init(options -> {
            // The test sends nothing.
            options.setDsn("http://key@localhost/1");
            options.setTransportFactory(NoOpTransportFactory.getInstance());
            options.setAttachServerName(false);
            options.setBeforeSend((event, hint) -> {
                captured.complete(event);
                return null;
            });
        });
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().onAttempt(SentryTest::reportToSentry).handle("shares", int.class, people -> 100 / people).start();
            codeq.create(NewTask.of("shares", 0).maxAttempts(1));
            assertInstanceOf(ArithmeticException.class, captured.get().getThrowable());
            assertEquals("shares", captured.get().getTag("queue"));
        } finally {
            Sentry.close();
        }
    }
}

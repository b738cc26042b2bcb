package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

/** What a producer learns of results and errors. */
@Timeout(600)
class OutcomeTest {
    private static Task failWith(Exception exception) {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().consume("a", int.class, number -> {
                throw exception;
            }).start();
            var task = codeq.create(NewTask.of("a", 1).maxAttempts(1));
            return assertThrows(TaskFailedException.class, () -> task.await(Object.class)).task();
        }
    }

    @Test
    void carriesTheTypeAndTheStackWithItsCauses() {
        var task = failWith(new IllegalStateException("cannot print", new IOException("no paper")));
        assertEquals("java.lang.IllegalStateException", task.errorType());
        assertTrue(task.errorStack().contains("OutcomeTest.carriesTheType"), task.errorStack());
        assertTrue(task.errorStack().contains("Caused by: java.io.IOException: no paper"), task.errorStack());
    }

    @Test
    void describesADeliberateFailureByItsCause() {
        assertEquals("java.io.IOException", failWith(JobException.fail("no", new IOException())).errorType());
        var plain = failWith(JobException.fail("no"));
        assertNull(plain.errorType());
        assertNull(plain.errorStack());
    }

    @Test
    void keepsTheMessageBesideAnInvalidDelay() {
        var forever = ChronoUnit.FOREVER.getDuration();
        var reason = "invalid delay " + forever + ", the maximum is 3650 days: ";
        assertEquals(reason + "locked", failWith(JobException.retry(forever, "locked")).error());
        assertEquals(reason + "the handler released the task", failWith(JobException.release(forever)).error());
        assertEquals(List.of(0x1p63, 1.234), List.of(NewTask.seconds(forever), NewTask.seconds(Duration.ofMillis(1234))));
    }

    @Test
    void cutsTheMiddleOfALongStack() {
        var exception = new IOException("€".repeat(40_000) + "end");
        exception.setStackTrace(new StackTraceElement[0]);
        var stack = Cause.of(exception).stack();
        var lines = stack.lines().toList();
        int missing = bytes(exception.toString()) - bytes(lines.get(0)) - bytes(lines.get(2));
        assertEquals("... " + missing + " bytes are missing ...", lines.get(1));
        assertTrue(bytes(stack) <= 32 << 10 && !stack.contains("\uFFFD") && lines.get(2).endsWith("€end"));
    }

    private static int bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8).length;
    }

    @Test
    void reportsAnExceptionThatCannotBePrinted() {
        var task = failWith(new IOException() {
            private static final long serialVersionUID = 1;

            @Override
            public String getMessage() {
                throw new StackOverflowError();
            }
        });
        assertEquals(task.errorType(), task.error());
    }

    @Test
    void unwrapsAResultWithoutATypeOnlyOnRequest() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handle("a", Object.class, value -> value).start();
            var task = codeq.create("a", Map.of("value", 7)).await();
            assertEquals(List.of(Map.of("value", 7L), 7L), List.of(task.result(Object.class), task.resultValue()));
            assertEquals(Map.of("a", 1L), codeq.create("a", Map.of("a", 1)).await().resultValue());
            assertNull(codeq.create("a", null).await().resultValue());
        }
    }

    @Test
    void refusesReadingSchedulesAndListsInMemory() {
        try (var codeq = Codeq.inMemory()) {
            List<Executable> calls = List.of(
                    () -> codeq.schedules().get("a", "often"),
                    () -> codeq.batches().list(BatchFilter.all()));
            for (var call : calls) {
                var refusal = assertThrows(CodeqException.class, call);
                assertTrue(refusal.code().equals("route_not_found") && refusal.getMessage().contains("codeq dev"), refusal.toString());
            }
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests of the logs of handlers with the server in memory. {@link ServerLogTest} repeats them with a real one. */
@Timeout(600)
class LogTest {
    final Codeq codeq = connect();
    final String queue = "java-" + UUID.randomUUID();
    private final Logger logger = Logger.getAnonymousLogger();

    Codeq connect() {
        return Codeq.inMemory();
    }

    @BeforeEach
    void copyRecords() {
        logger.setUseParentHandlers(false);
        logger.addHandler(new TaskLogHandler());
    }

    @AfterEach
    void close() {
        codeq.close();
    }

    /** Waits until a task has ended, and returns its logs with "@" in place of each time. */
    private static String logOf(Task task) {
        return task.await().logs().logs().stream()
                .map(log -> log.attempt() + ":" + log.text().replaceAll("(?m)^\\d\\d:\\d\\d:\\d\\d\\.\\d{3} ", "@"))
                .collect(Collectors.joining());
    }

    @Test
    void keepsALogForEachAttempt() {
        codeq.worker().instance("web-1").consume(queue, int.class, (number, job) -> {
            job.log(job.attempt() == 1 ? "100%d \uD800\n" : null);
            throw JobException.retry(Duration.ZERO, "no paper");
        }).start();
        var task = codeq.create(NewTask.of(queue, 1).maxAttempts(2));
        assertFalse(task.hasLogs());
        assertEquals("1:@100%d ?\n2:@null\n", logOf(task));
        assertEquals("web-1", task.logs().logs().get(0).instance());
        assertNotNull(task.logs().logs().get(0).startedAt());
        assertTrue(task.refresh().hasLogs());
    }

    @Test
    void omitsTheMiddleOfALongLog() {
        var line = "first" + "x".repeat(100_000 - "00:00:00.000 firstlast\n".length()) + "last";
        codeq.worker().consume(queue, int.class, (number, job) -> job.log(line)).start();
        var task = codeq.create(queue, 1);
        assertTrue(logOf(task).matches("1:@firstx+\n\\.\\.\\. 83616 bytes are missing \\.\\.\\.\nx+last\n"));
        assertEquals(100_000 - (16 << 10), task.logs().logs().get(0).omittedBytes());
    }

    @Test
    void copiesOnlyTheRecordsOfTheHandler() {
        var failure = new IOException("jam");
        failure.setStackTrace(new StackTraceElement[] {new StackTraceElement("Printer", "feed", "Printer.java", 7)});
        codeq.worker().consume(queue, int.class, number -> {
            logger.log(Level.INFO, "tray {0}", number);
            CompletableFuture.runAsync(() -> logger.info("another thread"), task -> new Thread(task).start()).join();
            logger.log(Level.WARNING, "no paper", failure);
        }).start();
        assertEquals(
                List.of("1:@INFO tray 2", "@WARNING no paper", "java.io.IOException: jam", "\tat Printer.feed(Printer.java:7)"),
                logOf(codeq.create(queue, 2)).lines().toList());
    }

    @Test
    void logsForOneOrAllOfManyTasks() {
        codeq.worker().handleMany(queue, String.class, 2, Duration.ofHours(1), items -> {
            logger.info("both");
            items.forEach(item -> item.job().log(item.payload()));
        }).start();
        var tasks = List.of(codeq.create(queue, "a"), codeq.create(queue, "b"));
        assertEquals(List.of("1:@INFO both\n@a\n", "1:@INFO both\n@b\n"), tasks.stream().map(LogTest::logOf).toList());
    }

    @Test
    void sendsLinesWhileTheHandlerRuns() {
        codeq.worker().consume(queue, int.class, (number, job) -> {
            job.log("before");
            Time.until(() -> job.task().refresh().hasLogs());
            job.log("after");
        }).start();
        assertEquals("1:@before\n@after\n", logOf(codeq.create(queue, 1)));
    }

    @Test
    void sendsTheLogOfAnOverdueHandler() {
        var ended = new CompletableFuture<Void>();
        codeq.worker().consume(queue, int.class, (number, job) -> {
            job.log("hangs");
            ended.join();
        }).start();
        assertEquals("1:@hangs\n", logOf(codeq.create(NewTask.of(queue, 1).attemptTimeout(Time.limit(3000)).maxAttempts(1))));
        ended.complete(null);
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

/** Tests rules that the server in memory shares with the real one. {@link ServerRulesTest} runs the same tests there. */
@Timeout(600)
class MemoryRulesTest {
    private Codeq codeq;

    Codeq connect() {
        return Codeq.inMemory();
    }

    @BeforeEach
    void open() {
        codeq = connect();
    }

    @AfterEach
    void close() {
        codeq.close();
    }

    private static NewTask task() {
        return NewTask.of("a", 1);
    }

    private static String refusalOf(Executable call) {
        var refusal = assertThrows(CodeqException.class, call);
        return refusal.code() + " " + refusal.field();
    }

    @Test
    void refusesInvalidOptionsWithTheirField() {
        var day = Duration.ofDays(1);
        Map.ofEntries(
                Map.entry("invalid_idempotency_key idempotencyKey", task().key("x".repeat(257))),
                Map.entry("invalid_webhook_url webhook", task().webhook("ftp://localhost")),
                Map.entry("invalid_field orderingKey", task().key("a").debounced().orderingKey("b")),
                Map.entry("invalid_field fairnessKey", task().fairnessKey("a\n")),
                Map.entry("invalid_field labels", task().label("customer", "")),
                Map.entry("invalid_field attemptTimeoutSeconds", task().attemptTimeout(Duration.ofMillis(1))),
                Map.entry("invalid_field expiresInSeconds", task().delay(day).expiresIn(Duration.ofHours(1))),
                Map.entry("invalid_field expiresAt", task().expiresAt(Instant.now().minus(day))),
                Map.entry("invalid_field retry.policy", task().backoff("random", null, null)),
                Map.entry("invalid_field retry.baseSeconds", task().backoff(null, Duration.ofDays(8), null)),
                Map.entry("invalid_field retry.maxSeconds", task().backoff(null, day, Duration.ofHours(1))))
                .forEach((expected, task) -> assertEquals(expected, refusalOf(() -> codeq.create(task))));
        var invalid = task().orderingKey("x".repeat(129));
        Map.of(
                "tasks[1].orderingKey", new NewBatch().task(task()).task(invalid),
                "tasks[0].idempotencyKey", new NewBatch().task(task().key("b")),
                "callbacks.ended.orderingKey", new NewBatch().open().whenEnded(invalid),
                "labels", new NewBatch().open().label("a b", "c"))
                .forEach((field, batch) -> assertEquals("invalid_field " + field, refusalOf(() -> codeq.batches().create(batch))));
        codeq.worker().handle("a", int.class, (payload, job) -> refusalOf(() -> job.progress(101, ""))).start();
        assertEquals("invalid_field progress", codeq.create(task()).await(String.class));
    }

    private Task change(int version) {
        return codeq.create(NewTask.of("index", version).key("document").debounced());
    }

    @Test
    void debounceRunsTheLastChangeAfterTheRetriesOfTheRunningOne() throws InterruptedException {
        var runs = new LinkedBlockingQueue<Integer>();
        var proceed = new CountDownLatch(1);
        codeq.worker().consume("index", int.class, (version, job) -> {
            runs.add(version);
            if (version == 1 && job.attempt() == 1) {
                proceed.await();
                throw JobException.retry(Duration.ZERO, "busy");
            }
        }).start();
        change(1);
        assertEquals(1, runs.take());
        var replaced = change(2);
        var last = change(3);
        codeq.create("index", 0).await();
        proceed.countDown();
        last.await();
        assertEquals(List.of(0, 1, 3), List.copyOf(runs));
        assertEquals(TaskState.CANCELLED, replaced.refresh().state());
    }

    /** Sends a debounced task as a client of a session does. Returns the id of the task or the code of the refusal. */
    private String changeWith(String sessionKey, String payload) {
        var task = Map.of(
                "command", "index", "payload", payload, "idempotencyKey", "k", "idempotencyMode", "debounce", "sessionKey", sessionKey);
        try {
            return (String) codeq.request("POST", Call.TASKS, task, Map.class).get("id");
        } catch (CodeqException refusal) {
            return refusal.code();
        }
    }

    @Test
    void aLateRequestReplacesNoNewerDebouncedTask() {
        var session = String.format("codeq-session:%012x%020x:", System.currentTimeMillis(), 1);
        var old = changeWith(session + "1:1", "old");
        var newer = changeWith(session + "2:1", "new");
        assertEquals(old, changeWith(session + "1:1", "old"));
        assertEquals(CodeqException.IDEMPOTENCY_CONFLICT, changeWith(session + "1:1", "other"));
        assertEquals(List.of(TaskState.CANCELLED, TaskState.READY), List.of(codeq.task(old).state(), codeq.task(newer).state()));
        var last = changeWith(session + "3:3", "last");
        assertEquals("sequence_settled", changeWith(session + "1:1", "old"));
        assertEquals(TaskState.READY, codeq.task(last).state());
    }

    @Test
    void resultsOfAQueueShowTheirParentAndFailure() throws InterruptedException {
        var sums = new LinkedBlockingQueue<Job>();
        codeq.worker()
                .consume("plan", Object.class, (payload, job) -> job.addTasks(List.of(
                        BatchTask.of(NewTask.of("part", 10)),
                        BatchTask.of(NewTask.of("part", 0)).name("empty"),
                        BatchTask.of(NewTask.of("sum", null)).dependsOn("empty").dependsOnAll().ifFailed(BatchTask.IfFailed.RUN))))
                .handle("part", int.class, amount -> {
                    if (amount == 0) {
                        throw JobException.fail("no stock");
                    }
                    return amount;
                })
                .consume("sum", Object.class, (payload, job) -> sums.add(job))
                .start();
        codeq.batches().create(new NewBatch().task(NewTask.of("plan", null)));
        var sum = sums.take();
        var rows = sum.batchResultsOf(List.of("part")).toList();
        assertEquals(List.of("part 0", "part 0"), rows.stream().map(row -> row.queue() + " " + row.parent()).toList());
        assertEquals("task number 2 of the batch has no result: it is FAILED: no stock (invalid_argument)",
                assertThrows(CodeqException.class, () -> rows.get(1).result(int.class)).getMessage());
        assertEquals("the dependency \"empty\" has no result: it is FAILED: no stock (invalid_argument)",
                assertThrows(CodeqException.class, () -> sum.task().dependsOn().get(0).result(int.class)).getMessage());
        assertEquals("invalid_argument null", refusalOf(() -> sum.batchResultsOf(List.of())));
        assertEquals("invalid_argument null", refusalOf(() -> sum.batchResultsOf(List.of(""))));
    }

    @Test
    void countsInterruptedAttemptsExceptAfterARelease() throws InterruptedException {
        var started = new CountDownLatch(2);
        var worker = codeq.worker().countInterrupted(true).consume("a", boolean.class, releases -> {
            try {
                started.countDown();
                new CountDownLatch(1).await();
            } catch (InterruptedException interruption) {
                throw releases ? JobException.release() : interruption;
            }
        }).start();
        var interrupted = codeq.create(NewTask.of("a", false).maxAttempts(1));
        var released = codeq.create(NewTask.of("a", true).maxAttempts(1));
        started.await();
        worker.stop(Duration.ZERO);
        assertEquals(TaskState.DEAD, interrupted.refresh().state());
        assertEquals("the worker is stopping: java.lang.InterruptedException", interrupted.refresh().error());
        assertEquals(List.of(TaskState.READY, 0), List.of(released.refresh().state(), released.refresh().attempts()));
    }
}

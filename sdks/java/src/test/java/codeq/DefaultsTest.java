package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests of the options for full queues, redrives and intervals, and their defaults. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
@Timeout(600)
class DefaultsTest {
    /** It does not retry after status 429. */
    private final Codeq codeq = Codeq.builder().retryFor(Duration.ZERO).connect();
    private final Batches batches = codeq.batches();
    private final String queue = "java-" + UUID.randomUUID();
    private final NewTask task = NewTask.of(queue, 1);

    @BeforeEach
    void limitTheQueue() {
        codeq.queues().setPolicy(queue, QueuePolicy.EMPTY.with(QueuePolicy.MAX_PENDING, 1));
    }

    @AfterEach
    void close() {
        codeq.close();
    }

    private static void assertRefused(String code, Executable call) {
        assertEquals(code, assertThrows(CodeqException.class, call).code());
    }

    @Test
    void refusesTheTasksOfABatchAtAFullQueue() throws Exception {
        var waiting = new NewBatch().task(NewTask.of(queue + "-parent", 1)).task(task).task(task);
        var id = batches.create(waiting.open()).id();
        batches.create(new NewBatch().task(task).whenFull(WhenFull.WAIT));
        var refused = new NewBatch().task(task).whenFull(WhenFull.REFUSE);
        assertRefused("queue_full", () -> batches.create(refused));
        assertRefused("queue_full", () -> batches.add(id, refused));
        assertRefused("queue_full", () -> batches.addAll(id, null, Stream.of(BatchTask.of(task)), WhenFull.REFUSE));
        codeq.worker().consume(queue + "-parent", int.class, (number, job) -> {
            assertRefused("queue_full", () -> job.addTasks(null, List.of(BatchTask.of(task)), WhenFull.REFUSE));
            assertRefused("queue_full", () -> job.addBatch(refused));
        }).start();
        Time.until(() -> batches.get(id).counts().completed() == 1);
    }

    @Test
    void keepsOutcomesSkipsFullQueuesAndForcesARedrive() throws Exception {
        var dependent = BatchTask.of(NewTask.of(queue + "-other", 2)).dependsOn("a").ifFailed(BatchTask.IfFailed.CANCEL);
        var id = batches.create(new NewBatch().task("a", task).task(dependent).open().onRedrive(NewBatch.OnRedrive.KEEP)).id();
        var first = codeq.task(batches.tasks(id).items().get(0).taskId()).cancel();
        Time.until(() -> batches.get(id).counts().cancelled() == 2);
        first.redrive();
        Time.until(() -> batches.get(id).counts().active() == 1);
        assertEquals(1, batches.get(id).counts().cancelled());

        batches.cancel(id);
        assertRefused("batch_sealed", first::redrive);
        assertRefused("batch_sealed", () -> first.redrive(null, false));
        var filler = codeq.create(task);
        var retry = codeq.retryAll(TaskFilter.queues(queue).ids(first.id()).states(TaskState.CANCELLED));
        assertEquals(0, ServerTest.changed(retry.force(true).whenFull(WhenFull.REFUSE)));
        filler.cancel();
        assertEquals(1, ServerTest.changed(retry));
        assertEquals(TaskState.READY, first.cancel().redrive(null, true).state());
    }

    @ParameterizedTest
    @ValueSource(strings = {"2100-01-01T14:00:00Z", "2100-01-01T00:00:00Z"})
    void countsAnIntervalFromItsStart(Instant start) {
        var times = Schedules.Times.every(Duration.ofDays(1)).startAt(start);
        assertEquals(start, codeq.schedules().set("daily", times, task).nextRuns().get(0).at());
    }
}

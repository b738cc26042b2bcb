package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import codeq.BatchTask.IfFailed;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests of batches and steps with the server in memory. {@link ServerWorkflowTest} repeats them with a real one. */
@Timeout(600)
class WorkflowTest {
    final Codeq codeq = connect();
    final String queue = "java-" + UUID.randomUUID();

    Codeq connect() {
        return Codeq.inMemory();
    }

    @AfterEach
    void close() {
        codeq.close();
    }

    /** Creates a batch, processes it until it has ended, and returns it. */
    Batches.Batch run(NewBatch batch, Worker.Builder worker) throws Exception {
        var ended = new CompletableFuture<String>();
        worker.consume(queue + "-end", Object.class, (payload, job) -> ended.complete(job.task().batchId())).start();
        codeq.batches().create(batch.whenEnded(NewTask.of(queue + "-end", null)));
        return codeq.batches().get(ended.get());
    }

    List<BatchTask> leaves(Object... payloads) {
        return Stream.of(payloads).map(payload -> BatchTask.of(NewTask.of(queue + "-leaf", payload))).toList();
    }

    /** Returns the same JSON object in each attempt, but with another order of its members. */
    private static Map<String, Object> shuffled(int number, Job job) {
        var inner = new LinkedHashMap<String, Integer>();
        (job.attempt() == 1 ? List.of("a", "b") : List.of("b", "a")).forEach(name -> inner.put(name, 0));
        return Map.of("number", number, "list", List.of(inner));
    }

    private record Leaf(int number) {}

    @Test
    void repeatsNoChildAndNoStepInARetry() throws Exception {
        var steps = new AtomicInteger();
        var leaves = new AtomicInteger();
        var total = new CompletableFuture<Integer>();
        var children = new CopyOnWriteArrayList<Batches.Batch>();
        var worker = codeq.worker()
                .handle(queue, Object.class, (payload, job) -> {
                    job.addTasks(List.of());
                    job.addTasks(leaves(shuffled(job.attempt(), job), shuffled(3 - job.attempt(), job)));
                    job.addTasks("tens", leaves(new Leaf(10 * job.attempt())));
                    children.add(job.addBatch(new NewBatch().name("child").task(leaves(shuffled(5, job)).get(0))));
                    int value = job.step("count", int.class, () -> 100 * steps.incrementAndGet());
                    if (job.attempt() == 1) {
                        throw JobException.retry(Duration.ZERO, "the first attempt fails");
                    }
                    return value;
                })
                .handle(queue + "-leaf", Leaf.class, leaf -> {
                    leaves.incrementAndGet();
                    return leaf.number();
                })
                .consume(queue + "-sum", Object.class, (payload, job) -> total.complete(
                        job.batchResults().filter(each -> each.childBatchId() == null).mapToInt(each -> each.result(int.class)).sum()));
        var batch = run(new NewBatch().task(BatchTask.of(NewTask.of(queue + "-sum", null)).dependsOnAll()).task(NewTask.of(queue, 0)), worker);
        assertEquals(List.of(BatchState.SUCCEEDED, new Batches.Counts(0, 0, 6, 0, 0, 0, 0)), List.of(batch.state(), batch.counts()));
        assertEquals(List.of(1, 4, 113), List.of(steps.get(), leaves.get(), total.get()));
        var child = children.get(1);
        assertEquals(List.of(children.get(0).id(), batch.id(), "child"), List.of(child.id(), child.parentId(), child.name()));
        assertEquals(child.id(), codeq.batches().results(batch.id()).all().toList().get(4).childBatchId());
    }

    @Test
    void appliesTheRulesForFailedDependencies() throws Exception {
        var seen = new CompletableFuture<List<Task.Dependency>>();
        var task = NewTask.of(queue, false);
        var tasks = new NewBatch().task("good", task).task("bad", NewTask.of(queue, true)).task("waits", task, "bad")
                .task(BatchTask.of(task).name("skipped").dependsOn("bad").ifFailed(IfFailed.CANCEL))
                .task(BatchTask.of(task).ifFailed(IfFailed.CANCEL)
                        .dependsOn("good").dependsOn("bad", IfFailed.RUN).dependsOn("skipped", IfFailed.RUN));
        var batch = run(tasks, codeq.worker().consume(queue, boolean.class, (fails, job) -> {
            if (fails) {
                throw JobException.fail("no paper");
            } else if (!job.task().dependsOn().isEmpty()) {
                seen.complete(job.task().dependsOn());
            }
        }));
        assertEquals(List.of(BatchState.FAILED, new Batches.Counts(1, 0, 2, 1, 0, 1, 0)), List.of(batch.state(), batch.counts()));
        var states = seen.get().stream().map(Task.Dependency::state).toList();
        assertEquals(List.of(TaskState.COMPLETED, TaskState.FAILED, TaskState.CANCELLED), states);
        assertNull(seen.get().get(2).taskId());
        assertThrows(CodeqException.class, () -> seen.get().get(1).result(Object.class));
        var failed = codeq.batches().results(batch.id()).all().toList().get(1);
        assertEquals(List.of(1, "bad", TaskState.FAILED), List.of(failed.number(), failed.name(), failed.state()));
        assertThrows(CodeqException.class, () -> failed.result(Object.class));
    }

    @Test
    void refusesChildrenWithoutABatch() {
        codeq.worker().handle(queue, Object.class, (payload, job) -> String.join(" ",
                assertThrows(CodeqException.class, () -> job.addTasks(leaves(1))).code(),
                assertThrows(CodeqException.class, job::batchResults).code(),
                assertThrows(CodeqException.class, () -> job.addBatch(new NewBatch().open())).code())).start();
        assertEquals("not_in_batch not_in_batch invalid_argument", codeq.create(NewTask.of(queue, 1).maxAttempts(1)).await(String.class));
    }

    @Test
    void passesTheSavedStateToTheNextAttempt() {
        var seen = new CopyOnWriteArrayList<Object>();
        codeq.worker().consume(queue, Object.class, (payload, job) -> {
            seen.add(job.saved("row", int.class));
            Thread.currentThread().interrupt();
            job.save("row", job.attempt());
            seen.add(Thread.interrupted());
            seen.add(job.saved("row", int.class));
            seen.add(job.step("numbers", new JsonType<List<Object>>() {}, () -> List.of(job.attempt())));
            job.step("effect", () -> seen.add("effect"));
            if (job.attempt() == 1) {
                assertThrows(ArithmeticException.class, () -> job.step("flaky", int.class, () -> Math.floorDiv(1, 0)));
                seen.add(job.step("flaky", String.class, () -> "again"));
                throw JobException.retry(Duration.ZERO, "the first attempt fails");
            }
        }).start();
        var task = codeq.create(NewTask.of(queue, null).maxAttempts(2)).await();
        var expected = new ArrayList<Object>(List.of(Optional.empty(), true, Optional.of(1), List.of(1L), "effect", "again"));
        expected.addAll(List.of(Optional.of(1), true, Optional.of(2), List.of(1L)));
        assertEquals(expected, seen);
        assertEquals(List.of(TaskState.COMPLETED, Map.of()), List.of(task.state(), task.savedState()));
    }

    private record Second(String name, int bytes, String reason) {}

    @Test
    void failsATaskWhoseStepCannotSucceed() {
        codeq.worker().consume(queue, Second.class, (second, job) -> {
            job.step("a", String.class, () -> "x".repeat(40_000));
            job.step(second.name(), String.class, () -> "x".repeat(second.bytes()));
        }).start();
        var tooLarge = CodeqException.STATE_TOO_LARGE;
        for (var second : List.of(new Second("a", 1, "two steps"), new Second("b", 40_000, tooLarge), new Second("b", 20 << 20, tooLarge))) {
            var task = codeq.create(queue, second).await().refresh();
            assertEquals(List.of(TaskState.FAILED, 1, 1), List.of(task.state(), task.attempts(), task.savedState().size()));
            assertTrue(task.error().contains(second.reason()), task.error());
        }
    }
}

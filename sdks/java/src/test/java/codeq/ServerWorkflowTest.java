package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Tests of batches and steps with the test server that {@code cargo xtask sdks java} starts. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
class ServerWorkflowTest extends WorkflowTest {
    @Override
    Codeq connect() {
        return Codeq.connect();
    }

    private List<String> ids(BatchFilter filter) {
        return codeq.batches().list(filter).all().map(Batches.Batch::id).toList();
    }

    @Test
    void listsAndRedrivesBatches() throws Exception {
        var batches = codeq.batches();
        var repaired = new CompletableFuture<Task>();
        var idle = NewTask.of(queue + "-idle", null);
        var tasks = new NewBatch().name(queue + " Import").label("test", queue).task("first", NewTask.of(queue, 1).maxAttempts(1))
                .task(null, idle, "first").task(BatchTask.of(idle).dependsOnAll());
        var failed = run(tasks, codeq.worker().consume(queue, int.class, (number, job) -> {
            if (job.task().priority() == 0) {
                job.save("page", 1);
                throw JobException.retry("no paper");
            }
            repaired.complete(job.task());
        }));
        var open = batches.create(new NewBatch().name(queue).label("test", queue).open()).id();
        assertEquals(queue, failed.labels().get("test"));
        assertEquals(List.of(open, failed.id()), ids(BatchFilter.all().label("test", queue)));
        assertEquals(List.of(failed.id()), ids(BatchFilter.all().label("test", queue).states(BatchState.FAILED, BatchState.RUNNING)));
        assertEquals(List.of(open), ids(BatchFilter.all().name(queue)));
        assertEquals(List.of(failed.id()), ids(BatchFilter.all().search(queue + " imp")));
        assertEquals(List.of(), ids(BatchFilter.all().parent(failed.id())));
        var members = batches.tasks(failed.id()).items();
        assertEquals(List.of(members.get(0).number()), members.get(1).dependsOn());
        assertTrue(members.get(2).dependsOnAll());

        var letter = codeq.deadLetters().list(TaskFilter.all().batch(failed.id())).items().get(0);
        assertEquals(members.get(0).taskId(), letter.id());
        assertTrue(letter.isSavedStateOmitted());
        assertEquals(0, codeq.list(TaskFilter.all().batch(open)).all().count());
        assertEquals(1, ServerTest.changed(batches.redrive(failed.id()).keepAttempts().priority(7).delay(Duration.ofMillis(1))));
        var task = repaired.get();
        assertEquals(List.of(7, 2), List.of(task.priority(), task.attempts()));
        assertEquals("1", task.savedState().get("page").text());
    }

    @Test
    void addsOnlyNewChildrenInARetry() throws Exception {
        var ran = new AtomicInteger();
        var worker = codeq.worker().consume(queue + "-leaf", Object.class, payload -> ran.incrementAndGet());
        var batch = run(new NewBatch().task(NewTask.of(queue, 0)), worker.consume(queue, Object.class, (payload, job) -> {
            var rows = leaves(Stream.iterate(19 + job.attempt(), row -> row > 0, row -> row - 1).toArray());
            job.addTasks(rows);
            // The server takes this for the content of the first row, but both must run.
            job.addTasks(leaves(1.0));
            job.addTasks(leaves(Collections.nCopies(4 + job.attempt(), "x".repeat(900_000)).toArray()));
            job.addTasks(List.of(leaves(-job.attempt()).get(0).key("time")));
            var child = new NewBatch();
            rows.forEach(child::task);
            job.addBatch(child);
            job.addOrExtendBatch("shifted", new NewBatch().task(rows.get(0)).task(rows.get(1)));
            if (job.attempt() == 1) {
                throw JobException.retry(Duration.ZERO, "the first attempt fails");
            }
        }));
        assertEquals(21 + 1 + 6 + 1 + 21 + 3, ran.get());
        var children = codeq.batches().resultsWith(batch.id(), Batches.Include.CHILDREN).all().filter(BatchResult::hasNoResult).toList();
        assertEquals(2, children.size());
        assertThrows(CodeqException.class, () -> children.get(0).result(Object.class));
    }

    @Test
    void rerunsAndSkips() throws Exception {
        var batches = codeq.batches();
        var task = NewTask.of(queue, 0);
        var tasks = new NewBatch().task(task).task(BatchTask.of(task).name("last").dependsOnAll());
        var id = run(tasks, codeq.worker().consume(queue, Object.class, payload -> {
            throw JobException.fail("no paper");
        })).id();
        var waiting = codeq.list(TaskFilter.all().batch(id).waiting()).all().toList().get(0);
        assertEquals(List.of("last", TaskState.WAITING), List.of(waiting.waiting().name(), waiting.state()));
        assertFalse(waiting.state().hasEnded());
        assertEquals(1, ServerTest.changed(codeq.retryAll(TaskFilter.all().batch(id)).savedState(SavedStateRule.CLEAR).dryRun()));
        assertEquals(List.of(), batches.heldBy(id));
        assertEquals(new Batches.Counts(0, 0, 0, 1, 0, 0, 1), batches.skip(id, "last").counts());
        var results = batches.resultsWith(id, Batches.Include.FINAL).items();
        assertEquals("no paper", results.get(0).error());
        assertTrue(assertThrows(CodeqException.class, () -> results.get(1).result(Object.class)).getMessage().contains("skipped"));
        batches.rerun(id, results.get(0).number());
        var member = batches.tasks(id).items().get(0);
        assertEquals(List.of(1, queue), List.of(member.reruns(), member.queue()));
    }

    @Test
    void readsResultsOfSeveralPages() throws Exception {
        var tasks = new NewBatch();
        Collections.nCopies(501, NewTask.of(queue, 2)).forEach(tasks::task);
        var batch = run(tasks, codeq.worker().slots(100).handle(queue, int.class, number -> number));
        assertEquals(1002, codeq.batches().results(batch.id()).all().mapToInt(each -> each.result(int.class)).sum());
    }

    @Test
    void addsLongListsOnce() throws Exception {
        var batches = codeq.batches();
        // The tasks wait for the first one, so that they need no place in a queue. Their parts have the same content.
        var waiting = BatchTask.of(NewTask.of(queue + "-idle", null)).dependsOn("first");
        var id = batches.create(new NewBatch().open().task("first", NewTask.of(queue, null).maxAttempts(1))).id();
        for (int round = 0; round < 2; round++) {
            assertEquals(10_001, batches.addAll(id, "import", Stream.generate(() -> waiting).limit(10_001)).counts().waiting());
        }
        assertEquals(10_001, batches.addAll(id, Stream.empty()).counts().waiting());
        codeq.worker().consume(queue, Object.class, (payload, job) -> {
            job.addTasks(Collections.nCopies(20_000, waiting));
            job.addTasks(Collections.nCopies(20_000, waiting));
            throw JobException.fail("the others must not start");
        }).start();
        assertEquals("the others must not start", codeq.task(batches.tasks(id).items().get(0).taskId()).await().error());
        assertEquals(30_001, batches.get(id).counts().waiting());
        batches.cancel(id);
    }

    @Test
    void setsSlowRates() {
        codeq.queues().setPolicy(queue, QueuePolicy.EMPTY.with(QueuePolicy.CLAIM_INTERVAL_SECONDS, 600).with(QueuePolicy.CLAIM_BURST, 1)
                .with(QueuePolicy.CLAIM_INTERVAL_SECONDS_PER_KEY, 3600).with(QueuePolicy.CLAIM_BURST_PER_KEY, 1));
        var policy = codeq.queues().policy(queue);
        assertEquals(600, policy.get(QueuePolicy.CLAIM_INTERVAL_SECONDS));
        assertEquals(3600, policy.get(QueuePolicy.CLAIM_INTERVAL_SECONDS_PER_KEY));
        for (var limits : List.of(new Quotas.Limits(3, null, 90, 2), new Quotas.Limits(null, null, null, null))) {
            codeq.quotas().setLimits(queue, limits);
            assertEquals(limits, codeq.quotas().limits(queue));
        }
    }
}

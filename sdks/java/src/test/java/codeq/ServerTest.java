package codeq;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Tests with the test server that {@code cargo xtask sdks java} starts. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
@Timeout(600)
class ServerTest {
    private final Codeq codeq = Codeq.connect();
    private final String queue = "java-" + UUID.randomUUID();

    @AfterEach
    void close() {
        codeq.close();
    }

    @Test
    void stopsWithoutStrandingATask() throws Exception {
        for (int stop = 0; stop < (Time.IS_TIMED ? 200 : 20); stop++) {
            if (codeq.queues().get(queue).ready() < 200) {
                codeq.createMany(Collections.nCopies(300, NewTask.of(queue, 1).maxAttempts(1)));
            }
            var busy = new CountDownLatch(1 + stop % 20);
            var worker = codeq.worker().slots(20).consume(queue, int.class, number -> busy.countDown()).start();
            busy.await();
            worker.close();
            var found = codeq.queues().get(queue);
            assertEquals(0, found.leased() + found.dead() + found.delayed(), found.toString());
        }
    }

    @Test
    void purgesOnlyWithItsConditionsOrAll() throws Exception {
        try (var server = TestServer.start()) {
            var letters = server.client().deadLetters();
            var unbounded = TaskFilter.queues(queue).finished(null, null);
            assertNotNull(letters.list(unbounded));
            assertThrows(CodeqException.class, () -> letters.purge(unbounded));
            var plan = letters.purge(TaskFilter.all());
            assertEquals("confirmation_required", assertThrows(CodeqException.class, plan::start).code());
            assertEquals(0, changed(plan.all()));
        }
    }

    @Test
    void keepsTheShorterLeaseOfAPolicy() {
        var policy = QueuePolicy.EMPTY.with(QueuePolicy.MAX_ATTEMPTS, 8).with(QueuePolicy.FAIRNESS_WEIGHTS, Map.of("acme", 2))
                .with(QueuePolicy.LEASE_MIN_SECONDS, 1.0).with(QueuePolicy.LEASE_DEFAULT_SECONDS, 2.0)
                .with(QueuePolicy.LEASE_MAX_SECONDS, 2.0);
        codeq.queues().setPolicy(queue, codeq.queues().setPolicy(queue, policy).with(QueuePolicy.MAX_IN_FLIGHT, 5));
        var found = codeq.queues().policy(queue);
        assertEquals(List.of(2.0, 5), List.of(found.get(QueuePolicy.LEASE_MAX_SECONDS), found.get(QueuePolicy.MAX_IN_FLIGHT)));
        assertEquals(Map.of("acme", 2), found.get(QueuePolicy.FAIRNESS_WEIGHTS));
        assertNull(found.get(QueuePolicy.MAX_PENDING));
        codeq.worker().lease(Duration.ofHours(1)).consume(queue, int.class, number -> Thread.sleep(3000)).start();
        var task = codeq.create(NewTask.of(queue, 1).maxAttempts(9));
        var many = codeq.createMany(List.of(NewTask.of(queue, 1), NewTask.of(queue, 1).maxAttempts(9)));
        // A stall can cost an attempt. Without extensions, each attempt fails.
        assertEquals(TaskState.COMPLETED, task.await().state());
        Time.assertTimely(task.refresh().attempts() == 1, "the task was repeated");
        assertEquals("maxAttempts", task.warnings().get(0).field());
        assertEquals(List.of(List.of(), task.warnings()), many.stream().map(Task::warnings).toList());
        codeq.queues().deletePolicy(queue);
    }

    @Test
    void runsABatchWithDependencies() throws Exception {
        var ended = new CompletableFuture<String>();
        codeq.worker()
                .handle(queue, int.class, (own, job) ->
                        own + job.task().dependsOn().stream().mapToInt(part -> part.result(int.class)).sum())
                .consume(queue + "-end", Object.class, (payload, job) -> ended.complete(job.task().batchId()))
                .start();
        var batches = codeq.batches();
        var first = new NewBatch().key(queue).open().task("one", NewTask.of(queue, 1)).whenSucceeded(NewTask.of(queue + "-end", null));
        var id = batches.create(first).id();
        assertEquals(id, batches.create(first).id());
        batches.add(id, new NewBatch().task("sum", NewTask.of(queue, 2), "one"));
        assertTrue(batches.seal(id).sealed());
        assertEquals(id, ended.get());
        assertEquals(new Batches.Counts(0, 0, 2, 0, 0, 0, 0), batches.get(id).counts());
        assertEquals(3, codeq.task(batches.tasks(id).items().get(1).taskId()).await(int.class));
        assertTrue(batches.cancel(batches.create(new NewBatch().open()).id()).cancelled());
    }

    @Test
    void runsASchedule() throws Exception {
        var first = new CompletableFuture<Task>();
        codeq.worker().consume(queue, int.class, (number, job) -> first.complete(job.task())).start();
        var schedules = codeq.schedules();
        schedules.set("often", Schedules.Times.every(Duration.ofSeconds(1)).missed(Schedules.Missed.SKIP), NewTask.of(queue, 1));
        assertEquals("often", first.get().scheduleId());
        assertNotNull(first.get().scheduledFor());
        assertTrue(schedules.pause(queue, "often").paused());
        assertEquals(queue, schedules.run(queue, "often").queue());
        assertEquals(5, schedules.resume(queue, "often").nextRuns().size());
        schedules.set("often", Schedules.Times.cron("0 8 * * *", ZoneOffset.UTC), NewTask.of(queue, 1));
        assertEquals("0 8 * * *", schedules.get(queue, "often").cron());
        var start = Instant.parse("2100-01-01T00:00:00Z");
        var period = Schedules.Times.every(Duration.ofHours(1)).startAt(start).endAt(start.plusSeconds(3600)).skipOverlap();
        var limited = schedules.set("often", period, NewTask.of(queue, 1));
        assertEquals(List.of("skip", start, 2), List.of(limited.overlap(), limited.startAt(), limited.nextRuns().size()));
        assertEquals(queue, schedules.list(queue).items().get(0).queue());
        schedules.delete(queue, "often");
        assertEquals(0, schedules.list(queue).all().count());
    }

    static long changed(BulkOperation.Plan plan) throws InterruptedException {
        var operation = plan.start();
        Time.until(() -> !operation.refresh().status().state().equals("RUNNING"));
        return operation.refresh().status().changed();
    }

    @Test
    void managesDeadLettersAndQueues() throws Exception {
        var worker = codeq.worker().consume(queue, int.class, number -> {
            throw new IllegalStateException("no paper");
        }).start();
        var tasks = List.of(0, 1, 2).stream()
                .map(number -> codeq.create(NewTask.of(queue, number).maxAttempts(1).label("number", number.toString())).await())
                .toList();
        assertEquals(Identity.AGENT + " (8 slots)", codeq.queues().workers(queue).items().get(0).agent());
        worker.close();
        var all = TaskFilter.queues(queue);
        var labelled = TaskFilter.queues(queue).label("number", "1").created(Instant.EPOCH, null);
        assertEquals(3, codeq.deadLetters().list(all).all().count());
        assertEquals(3, codeq.deadLetters().groups(all).groups().get(0).count());
        assertEquals("created", tasks.get(0).history().items().get(0).type());
        assertEquals(1, codeq.list(labelled).items().get(0).payload(int.class));

        assertEquals(TaskState.READY, tasks.get(0).redrive().state());
        assertEquals("new", tasks.get(0).edit().payload("new").priority(3).apply().payload(String.class));
        assertEquals(1, changed(codeq.deadLetters().redrive(labelled)));
        assertEquals(1, changed(codeq.deadLetters().purge(all).ratePerSecond(50)));
        assertEquals(1, changed(codeq.cancelAll(labelled)));
        assertEquals("repair", codeq.queues().pause(queue, "repair", Duration.ofHours(1)).pauseReason());
        assertFalse(codeq.queues().resume(queue).paused());
        assertEquals(1, codeq.queues().list(queue).items().get(0).ready());
        assertEquals(CodeqException.QUEUE_NOT_EMPTY, assertThrows(CodeqException.class, () -> codeq.queues().delete(queue)).code());
        assertEquals(1, changed(codeq.queues().purge(queue, TaskFilter.all())));
        codeq.queues().delete(queue);
        assertEquals(List.of(), codeq.queues().list(queue).items());
        assertThrows(CodeqException.class, TaskFilter::queues);
    }

    @Test
    void setsAQuota() {
        var tenant = queue.substring(0, 13);
        var quota = new Quotas.Quota(1000L, 1L << 40);
        codeq.quotas().set(tenant, quota);
        var usage = codeq.quotas().get(tenant);
        assertEquals(List.of(quota, 1000L), List.of(usage.own(), usage.maxTasks()));
        assertTrue(usage.shards().get(0).maxTasks() > 0);
        codeq.quotas().set(tenant, new Quotas.Quota(null, null));
        assertNull(codeq.quotas().get(tenant).own().maxTasks());
    }

    @Test
    void listsAllPages() {
        codeq.createMany(Collections.nCopies(300, NewTask.of(queue, 1)));
        var first = codeq.list(TaskFilter.queues(queue).states(TaskState.READY));
        assertTrue(first.items().size() < 300);
        assertEquals(300, first.all().map(Task::id).distinct().count());
    }

    @Test
    void carriesArtifactsAndTheTrace() {
        var content = new byte[] {0, -1, -61, 10};
        codeq.worker().handle(queue, int.class, (number, job) -> {
            job.attach("out/data.bin", null, content);
            return job.task().trace().parent();
        }).start();
        var traceId = "0af7651916cd43dd8448eb211c80319c";
        var task = codeq.inTrace(new TraceContext("00-" + traceId + "-b7ad6b7169203331-01", null)).create(queue, 1).await();
        assertTrue(task.result(String.class).contains(traceId));
        assertArrayEquals(content, task.artifact(task.artifacts().get(0).name()));
    }

    @Test
    void streamsEvents() throws Exception {
        var producer = Executors.newSingleThreadScheduledExecutor();
        try {
            // The stream has only the events after its start.
            producer.scheduleWithFixedDelay(() -> codeq.create(queue, 1), 0, 50, TimeUnit.MILLISECONDS);
            var first = new CompletableFuture<EventStream.Event>();
            codeq.events().queues(queue).read(event -> !first.complete(event));
            assertEquals(List.of("task.created", queue), List.of(first.get().type(), first.get().queue()));
        } finally {
            producer.shutdownNow();
        }
    }
}

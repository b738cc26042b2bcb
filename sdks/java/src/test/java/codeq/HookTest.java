package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Middleware, hooks and handlers of many tasks. */
@Timeout(600)
class HookTest {
    @Test
    void wrapsHandlersAndTellsHooks() throws Exception {
        var attempts = new LinkedBlockingQueue<JobAttempt>();
        var thrown = new IOException("no paper");
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().slots(1).use((job, next) -> next.call() + " outer").use((job, next) -> next.call() + " inner")
                    .onAttempt(attempt -> {
                        throw new IllegalStateException("a broken hook");
                    })
                    .onAttempt(attempts::add)
                    .handle("a", int.class, (number, job) -> {
                        if (job.attempt() == 1) {
                            throw thrown;
                        }
                        return "handler";
                    }).start();
            assertEquals("handler inner outer", codeq.create("a", 1).await(String.class));
            var first = attempts.take();
            assertSame(thrown, first.error());
            assertEquals(List.of(JobAttempt.Outcome.RETRIED, JobAttempt.Outcome.COMPLETED),
                    List.of(first.outcome(), attempts.take().outcome()));
        }
    }

    @Test
    void wrapsCreations() {
        var trace = new TraceContext("parent", "state");
        try (var codeq = Codeq.builder().trace(() -> trace)
                .use((tasks, next) -> next.apply(tasks.stream().map(task -> task.label("from", task.queue())).toList())).inMemory()) {
            for (var task : List.of(codeq.create("a", 1), codeq.createMany(List.of(NewTask.of("a", 1))).get(0))) {
                assertEquals(List.of("a", trace), List.of(task.labels().get("from"), task.trace()));
            }
        }
    }

    @Test
    void handlesManyTasksAtOnce() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handleMany("a", int.class, 12, Duration.ofHours(1), items -> {
                items.forEach(item -> item.result(item.payload() * items.size()));
                items.stream().filter(item -> item.payload() == 3).forEach(item -> item.fail(JobException.fail("three")));
            }).handleMany("b", int.class, 5, Duration.ofMillis(1), items -> {
                throw JobException.fail("all");
            }).start();
            assertEquals("all", codeq.create("b", 1).await().error());
            var tasks = codeq.createMany(IntStream.range(0, 12).mapToObj(number -> NewTask.of("a", number)).toList());
            assertEquals(24, tasks.get(2).await(int.class));
            assertEquals("three", tasks.get(3).await().error());
        }
    }

    @Test
    void interruptsAHandlerOfManyOnlyForAllItsTasks() throws Exception {
        var started = new CountDownLatch(1);
        var oneIsCancelled = new CountDownLatch(1);
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().lease(Time.limit(3000)).handleMany("a", int.class, 2, Duration.ofHours(1), items -> {
                started.countDown();
                Time.until(() -> items.stream().anyMatch(item -> item.job().isCancelled()));
                Thread.sleep(10);
                oneIsCancelled.countDown();
                Thread.sleep(600_000);
            }).start();
            var tasks = codeq.createMany(List.of(NewTask.of("a", 1), NewTask.of("a", 2)));
            started.await();
            tasks.get(0).cancel();
            oneIsCancelled.await();
            assertEquals(true, worker.stop(Duration.ZERO));
            assertEquals(List.of(TaskState.CANCELLED, TaskState.READY), codeq.tasks("a").stream().map(Task::state).toList());
        }
    }

    @Test
    void sparesTheOtherTasksOfACallAtATimeLimit() {
        var end = new CountDownLatch(1);
        try (var codeq = Codeq.inMemory()) {
            var limited = codeq.create(NewTask.of("a", 1).maxAttempts(1).attemptTimeout(Duration.ofSeconds(3)));
            var other = codeq.create(NewTask.of("a", 2).maxAttempts(1));
            codeq.worker().handleMany("a", int.class, 2, Duration.ofHours(1), items -> end.await()).start();
            assertEquals(TaskState.DEAD, limited.await().state());
            end.countDown();
            assertEquals(TaskState.COMPLETED, other.await().state());
        }
    }
}

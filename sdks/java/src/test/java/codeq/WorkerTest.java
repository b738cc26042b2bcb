package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(600)
class WorkerTest {
    record Mail(String to) {}

    record Sent(int bytes) {}

    @Test
    void returnsResultsOfEachType() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker()
                    .handle("record", Mail.class, mail -> new Sent(mail.to().length()))
                    .handle("text", String.class, text -> text.toUpperCase())
                    .handle("list", Object.class, value -> List.of(1, value))
                    .consume("nothing", Json.Raw.class, raw -> assertEquals("[1]", raw.text()))
                    .start();
            assertEquals(new Sent(3), codeq.create("record", new Mail("you")).await(Sent.class));
            assertEquals("YOU", codeq.create("text", "you").await(String.class));
            assertEquals(List.of(1L, "a"), codeq.create("list", "a").await(List.class));
            assertNull(codeq.create("nothing", List.of(1)).await(String.class));
            assertNull(codeq.create("nothing", List.of(1)).await(Integer.class));
            var text = codeq.create("text", "you").await();
            assertEquals("{\"value\":\"YOU\"}", text.result(Json.Raw.class).text());
            assertThrows(CodeqException.class, () -> text.result(Integer.class));
        }
    }

    @Test
    void reportsEachKindOfFailure() {
        var calls = new AtomicInteger();
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker()
                    .consume("throw", String.class, text -> {
                        throw new IOException(text);
                    })
                    .consume("fail", String.class, text -> {
                        throw JobException.fail(text);
                    })
                    .consume("retry", String.class, (text, job) -> {
                        if (job.attempt() < 3) {
                            throw JobException.retry(Duration.ofHours(1), text);
                        }
                    })
                    .consume("release", String.class, (text, job) -> {
                        assertEquals(1, job.attempt());
                        if (calls.incrementAndGet() < 3) {
                            throw JobException.release();
                        }
                    })
                    .handle("unwritable", String.class, text -> new Object())
                    .handle("blank", String.class, text -> {
                        throw JobException.fail(" ");
                    })
                    .start();
            assertEnd(TaskState.DEAD, "java.io.IOException: a", codeq.create(NewTask.of("throw", "a").maxAttempts(2)));
            assertEnd(TaskState.FAILED, "b", codeq.create("fail", "b"));
            assertEnd(TaskState.FAILED, "no reason given", codeq.create("blank", ""));
            assertEquals(3, codeq.create("retry", "c").await().attempts());
            assertEquals(TaskState.COMPLETED, codeq.create("release", "d").await().state());
            assertEquals(3, calls.get());
            assertTrue(codeq.create("unwritable", "").await().error().startsWith("cannot write the result as JSON"));
            assertTrue(codeq.create("fail", new Mail("x")).await().error().contains("does not match String"));
            worker.close();
            assertEquals(new Worker.Summary(2, 5, 3, 2, 0), worker.summary());
        }
    }

    @Test
    void reportsProgressAndReturnsATaskForLater() {
        var calls = new AtomicInteger();
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().consume("film", String.class, (text, job) -> {
                job.progress(40 * calls.incrementAndGet(), job.task().labels().get("customer"));
                if (calls.get() == 1) {
                    throw JobException.release(Duration.ofHours(1));
                }
            }).start();
            var task = codeq.create(NewTask.of("film", "a").label("customer", "7")).await();
            assertEquals(List.of(80, "7", 1), List.of(task.progress(), task.progressText(), task.attempts()));
            worker.close();
            assertEquals(new Worker.Summary(1, 0, 0, 1, 0), worker.summary());
        }
    }

    private static void assertEnd(TaskState state, String error, Task task) {
        var ended = task.await();
        assertEquals(state, ended.state());
        assertEquals(error, ended.error());
    }

    @Test
    void interruptsTheHandlerOfACancelledTask() throws Exception {
        var started = new CountDownLatch(1);
        var reason = new AtomicReference<Job.CancelReason>();
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().lease(Time.limit(100)).consume("sleep", Integer.class, (pause, job) -> {
                started.countDown();
                assertFalse(job.isCancelled());
                try {
                    Thread.sleep(pause);
                } finally {
                    reason.set(job.cancelReason());
                }
            }).start();
            var task = codeq.create("sleep", 600_000);
            started.await();
            assertEquals(TaskState.LEASED, task.cancel().state());
            assertEquals(TaskState.CANCELLED, task.await().state());
            assertEquals(Job.CancelReason.TASK_CANCELLED, reason.get());
        }
    }

    @Test
    void endsTheLeaseOfATaskByForce() throws Exception {
        var started = new CountDownLatch(1);
        var reason = new AtomicReference<Job.CancelReason>();
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().lease(Time.limit(100)).consume("sleep", Integer.class, (pause, job) -> {
                started.countDown();
                try {
                    Thread.sleep(pause);
                } finally {
                    reason.set(job.cancelReason());
                }
            }).start();
            var task = codeq.create("sleep", 600_000);
            started.await();
            var cancelled = task.cancel("enough", true);
            assertEquals(TaskState.CANCELLED, cancelled.state());
            assertEquals("enough", cancelled.error());
            worker.close();
            assertEquals(Job.CancelReason.LEASE_LOST, reason.get());
            assertEquals(new Worker.Summary(0, 0, 0, 0, 1), worker.summary());
        }
    }

    /** Goal: a test can see the tasks that the program under test creates. */
    @Test
    void listsTheTasksInMemory() throws Exception {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handle("mail", Mail.class, mail -> new Sent(mail.to().length())).start();
            codeq.create(NewTask.of("mail", new Mail("ada")).delay(Duration.ofHours(1)));
            codeq.create("other", 1);
            codeq.create("mail", new Mail("bob@"));
            codeq.awaitIdle();
            assertEquals(List.of(new Sent(3), new Sent(4)), codeq.tasks("mail").stream().map(task -> task.result(Sent.class)).toList());
            assertEquals(TaskState.READY, codeq.tasks("other").get(0).state());
        }
    }

    @Test
    void stopsInPhases() throws Exception {
        var started = new CountDownLatch(2);
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().slots(2).handle("sleep", Integer.class, pause -> {
                started.countDown();
                Thread.sleep(pause);
                return pause;
            }).start();
            int brief = (int) Time.limit(1000).toMillis() / 2;
            var quick = codeq.create("sleep", brief);
            var slow = codeq.create("sleep", 600_000);
            started.await();
            var waiting = codeq.create("sleep", 1);
            assertTrue(worker.stop(Time.limit(1000)));
            worker.join();
            worker.close();
            assertEquals(brief, quick.await(int.class));
            for (var task : List.of(slow, waiting)) {
                assertEquals(TaskState.READY, task.refresh().state());
                assertEquals(0, task.refresh().attempts());
            }
        }
    }

    @Test
    void extendsSeveralLeasesInOneRequest() throws Exception {
        var extended = new AtomicInteger();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                extended.addAndGet(request.path().contains("/batch/heartbeat") ? 1 : 0);
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            codeq.worker().lease(Time.limit(600)).consume("a", int.class, number -> Time.until(() -> extended.get() >= 2)).start();
            var tasks = codeq.createMany(List.of(NewTask.of("a", 1), NewTask.of("a", 2), NewTask.of("a", 3)));
            for (var task : tasks) {
                assertEquals(TaskState.COMPLETED, task.await().state());
            }
        }
    }

    @Test
    void doesNotStartIfTheServerRefusesItsClaims() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return new Transport.Response(401, "{\"code\":\"invalid_credentials\",\"definite\":true,\"error\":\"wrong token\"}", false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var options = codeq.worker().consume("mail", Mail.class, mail -> {});
            assertEquals("invalid_credentials", assertThrows(CodeqException.class, options::start).code());
        }
    }

    @Test
    void releasesATaskOnce() throws Exception {
        var releases = new AtomicInteger();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                releases.addAndGet(request.path().contains("/abandon") ? 1 : 0);
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var calls = new AtomicInteger();
            codeq.worker().consume("mail", int.class, number -> {
                if (calls.incrementAndGet() == 1) {
                    throw JobException.release();
                }
            }).start();
            codeq.create("mail", 1).await();
            assertEquals(1, releases.get());
        }
    }

    static Process program(String name, MemoryHttp server) throws IOException {
        var java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        var builder = new ProcessBuilder(java, "-cp", System.getProperty("java.class.path"), "example." + name);
        builder.environment().putAll(Map.of("CODEQ_ENDPOINTS", server.url(), "CODEQ_TOKEN", ""));
        return builder.redirectError(ProcessBuilder.Redirect.DISCARD).start();
    }

    @Test
    void finishesTasksWhenTheProgramIsTerminated() throws Exception {
        try (var server = new MemoryHttp(); var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var program = program("SlowWorker", server);
            try {
                var task = codeq.create("slow", 1000);
                assertEquals("started", new BufferedReader(new InputStreamReader(program.getInputStream())).readLine());
                program.destroy();
                assertEquals("done", task.await(String.class, Duration.ofMinutes(5)));
                assertTrue(program.waitFor(5, TimeUnit.MINUTES));
            } finally {
                program.destroyForcibly();
            }
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Logger;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Faults of handlers, of the system, of tokens and of the network. */
@Timeout(600)
class FaultTest {
    private static final Transport.Response EXPIRED = new Transport.Response(401, "{\"code\":\"token_expired\",\"definite\":true}", false);

    @Test
    void outlastsAnExecutorWithoutThreads() {
        var isFirst = new AtomicBoolean(true);
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handle("a", int.class, number -> number).executor(task -> {
                if (isFirst.getAndSet(false)) {
                    throw new OutOfMemoryError("unable to create native thread");
                }
                new Thread(task).start();
            }).start();
            var task = codeq.create("a", 7).await();
            assertEquals(List.of(7L, 1), List.of(task.resultValue(), task.attempts()));
        }
    }

    @Test
    void reportsCausesAndTheTimeLimit() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().consume("cause", int.class, number -> {
                throw new IllegalStateException("cannot print", new IOException("no paper"));
            }).consume("sleep", int.class, pause -> Thread.sleep(pause)).start();
            assertEquals("java.lang.IllegalStateException: cannot print; caused by java.io.IOException: no paper",
                    codeq.create(NewTask.of("cause", 1).maxAttempts(1)).await().error());
            var late = codeq.create(NewTask.of("sleep", 600_000).maxAttempts(1).attemptTimeout(Time.limit(1000))).await();
            assertTrue(late.error().startsWith("the time for the attempt is over"), late.error());
        }
    }

    @Test
    void freesTheSlotsOfOverdueHandlersUpToALimit() throws Exception {
        var end = new CompletableFuture<Void>();
        var hanging = NewTask.of("hang", 1).maxAttempts(1).attemptTimeout(Time.limit(1000));
        var errors = new LinkedBlockingQueue<String>();
        var log = Logger.getLogger("codeq");
        log.setFilter(entry -> errors.add(entry.getMessage()));
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().slots(1).maxOverdue(1)
                    .consume("hang", int.class, number -> end.join()).handle("a", int.class, number -> number).start();
            var overdue = codeq.create(hanging).await();
            assertEquals("the time for the attempt is over; the handler has not returned", overdue.error());
            assertEquals("java.util.concurrent.TimeoutException", overdue.errorType());
            assertTrue(overdue.errorStack().contains("CompletableFuture.join"), overdue.errorStack());
            assertEquals(7, codeq.create("a", 7).await(int.class));
            codeq.create(hanging).await();
            var waiting = codeq.create("a", 8);
            while (!errors.take().startsWith("the worker claims no tasks")) {
                assertEquals(TaskState.READY, waiting.refresh().state());
            }
            assertEquals(List.of(2, TaskState.READY), List.of(worker.overdue(), waiting.refresh().state()));
            end.complete(null);
            assertEquals(8, waiting.await(int.class));
            assertEquals(0, worker.summary().lost());
        } finally {
            log.setFilter(null);
        }
    }

    /** A worker learns of the policy {@code maxRunSeconds} only by the lost lease. */
    @Test
    void freesTheSlotOfAHandlerThatIgnoresALostLease() throws Exception {
        var started = new CountDownLatch(1);
        var end = new CompletableFuture<Void>();
        try (var codeq = Codeq.inMemory()) {
            var worker = codeq.worker().slots(1).lease(Time.limit(3000)).consume("hang", int.class, number -> {
                started.countDown();
                end.join();
            }).handle("a", int.class, number -> number).start();
            var task = codeq.create("hang", 1);
            started.await();
            task.cancel("too slow", true);
            assertEquals(7, codeq.create("a", 7).await(int.class));
            assertEquals(List.of(1, 1L), List.of(worker.overdue(), worker.summary().lost()));
        } finally {
            end.complete(null);
        }
    }

    @Test
    void returnsTheTasksOfAnAnswerThatIsUnderWayAtTheStop() throws Exception {
        var leased = new CountDownLatch(1);
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                if (request.path().contains("claim") && answer.status() == 200) {
                    leased.countDown();
                    Client.sleep(TimeUnit.SECONDS.toNanos(1));
                }
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var worker = codeq.worker().consume("a", int.class, number -> {}).start();
            var task = codeq.create("a", 1);
            leased.await();
            assertTrue(worker.stop(Duration.ZERO));
            assertEquals(List.of(TaskState.READY, 0), List.of(task.refresh().state(), task.refresh().attempts()));
        }
    }

    @Test
    void claimsFromManyQueuesUnderTheNameOfItsProcess() throws Exception {
        var claims = new CopyOnWriteArrayList<String>();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                if (request.path().contains("claim")) {
                    claims.add(request.body());
                }
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var options = codeq.worker().slots(1);
            for (int number = 0; number < 250; number++) {
                options.handle("queue-" + number, int.class, (payload, job) -> job.task().queue());
            }
            options.start();
            for (var queue : List.of("queue-0", "queue-200", "queue-99")) {
                assertEquals(queue, codeq.create(queue, 1).await(String.class));
            }
            for (var claim : claims) {
                assertTrue(claim.split("queue-").length <= 101 && claim.contains(":" + ProcessHandle.current().pid() + "\""), claim);
            }
        }
    }

    @Test
    void outlastsAnExpiredToken(@TempDir Path folder) throws Exception {
        var file = Files.writeString(folder.resolve("token"), "first\n");
        var memory = new MemoryServer();
        var isExpired = new AtomicBoolean();
        var refusals = new CountDownLatch(4);
        Transport guarded = request -> {
            if (!isExpired.get() || request.token().equals("second")) {
                return memory.send(request);
            }
            refusals.countDown();
            return EXPIRED;
        };
        var cluster = new Cluster(List.of("memory"));
        var client = new Client(guarded, cluster, Credentials.from(file), Duration.ZERO);
        try (var codeq = new TestCodeq(memory, client, new Codeq.Options(Json.standard(), List.of(), () -> null))) {
            codeq.createMany(List.of(NewTask.of("a", 1), NewTask.of("a", 2)));
            codeq.worker().slots(1).consume("a", int.class, number -> isExpired.set(true)).start();
            refusals.await();
            Files.writeString(file, "second\n");
            codeq.awaitIdle();
            assertEquals(List.of(TaskState.COMPLETED, TaskState.COMPLETED), codeq.tasks("a").stream().map(Task::state).toList());
        }
    }

    @Test
    void keepsTheTokenWhileItsFileIsEmpty(@TempDir Path folder) throws Exception {
        var file = Files.writeString(folder.resolve("token"), "first\n");
        var credentials = Credentials.from(file);
        assertEquals("first", credentials.token());
        Files.writeString(file, "");
        credentials.refused();
        assertEquals("first", credentials.token());
        Files.writeString(file, "second");
        assertEquals("second", credentials.token());
    }

    @Test
    void givesUpATokenThatWasNeverGood() throws Exception {
        var calls = new AtomicInteger();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return EXPIRED;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).tokenSource(() -> "token-" + calls.incrementAndGet()).connect()) {
            assertEquals("token_expired", assertThrows(CodeqException.class, () -> codeq.create("a", 1)).code());
            assertEquals(2, calls.get());
            assertThrows(CodeqException.class, codeq.worker().consume("a", int.class, number -> {})::start);
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {308, 403, 413})
    void doesNotRepeatWhatAProxyRefuses(int status) throws Exception {
        var calls = new AtomicInteger();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                calls.incrementAndGet();
                return new Transport.Response(status, "<html>", false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var failure = assertThrows(CodeqException.class, () -> codeq.create("a", 1));
            assertEquals(List.of(CodeqException.UNEXPECTED_RESPONSE, true, 1), List.of(failure.code(), failure.isDefinite(), calls.get()));
        }
    }

    @Test
    void limitsTheWaitForTheRestOfAnAnswer() throws Exception {
        try (var frozen = new ServerSocket(0, 10, InetAddress.getLoopbackAddress());
                var codeq = Codeq.builder().endpoints("127.0.0.1:" + frozen.getLocalPort()).retryFor(Duration.ofSeconds(3)).connect()) {
            long begun = System.nanoTime();
            var call = CompletableFuture.supplyAsync(() -> assertThrows(CodeqException.class, () -> codeq.create("a", 1)));
            try (var connection = frozen.accept()) {
                connection.getOutputStream().write("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{".getBytes(StandardCharsets.UTF_8));
                assertEquals(CodeqException.OUTCOME_UNKNOWN, call.get().code());
                Time.assertTimely(System.nanoTime() - begun < TimeUnit.SECONDS.toNanos(12), "the call ended late");
            }
        }
    }

    @Test
    void runsOneMoreTaskPerSlotWhileResultsAreUnconfirmed() throws Exception {
        var reports = new CountDownLatch(2);
        var proceed = new CompletableFuture<Void>();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                if (request.path().contains("/results")) {
                    Pattern.compile("taskId").matcher(request.body()).results().forEach(result -> reports.countDown());
                    proceed.join();
                }
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var tasks = List.of(codeq.create("a", 1), codeq.create("a", 2), codeq.create("a", 3));
            var worker = codeq.worker().slots(1).handle("a", int.class, number -> number).start();
            reports.await();
            assertEquals(TaskState.READY, codeq.task(tasks.get(2).id()).state());
            // No event shows that the worker has begun to stop.
            proceed.completeOnTimeout(null, 100, TimeUnit.MILLISECONDS);
            worker.close();
            assertTrue(worker.summary().completed() >= 2, worker.summary().toString());
        }
    }

    @Test
    void endsTheProgramWhenAHandlerExits() throws Exception {
        try (var server = new MemoryHttp(); var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var task = codeq.create(NewTask.of("exit", 3).maxAttempts(1));
            var program = WorkerTest.program("EndingWorker", server);
            try {
                assertEquals("the handler called System.exit", task.await().error());
                assertEquals(3, program.waitFor());
            } finally {
                program.destroyForcibly();
            }
        }
    }

    @Test
    void endsTheProgramWithAnErrorAfterARefusal() throws Exception {
        var isExpired = new AtomicBoolean();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return isExpired.get() ? EXPIRED : answer;
            }
        }) {
            var program = WorkerTest.program("EndingWorker", server);
            try {
                assertEquals("started", program.inputReader().readLine());
                isExpired.set(true);
                assertEquals(1, program.waitFor());
            } finally {
                program.destroyForcibly();
            }
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A server that refuses claims, logs and reports. */
@Timeout(600)
class RefusalTest {
    private static final String NO_SPACE = """
            {"code": "no_space", "status": 507, "detail": "the disk is full", "definite": true, "retryAfterMs": 200}""";
    private static final Transport.Response DRAINING = new Transport.Response(409, """
            {"code": "worker_draining", "definite": true}""", false);

    private final Logger log = Logger.getLogger("codeq");
    private final BlockingQueue<String> logged = new LinkedBlockingQueue<>();
    private final AtomicBoolean hasSpace = new AtomicBoolean();

    @BeforeEach
    void recordTheLog() {
        log.setFilter(entry -> logged.add(entry.getMessage()));
    }

    @AfterEach
    void restoreTheLog() {
        log.setFilter(null);
    }

    /** Returns a client whose server gets only the requests for which {@code refuse} returns null. */
    static Codeq refusing(Function<Transport.Request, Transport.Response> refuse) {
        var memory = new MemoryServer();
        Transport transport = request -> {
            var refusal = refuse.apply(request);
            return refusal == null ? memory.send(request) : refusal;
        };
        var cluster = new Cluster(List.of("memory"));
        var client = new Client(transport, cluster, Credentials.fixed(""), Duration.ofSeconds(30));
        return new TestCodeq(memory, client, new Codeq.Options(Json.standard(), List.of(), () -> null));
    }

    private static Transport.Response asItem(String problem) {
        return new Transport.Response(200, "{\"results\": [" + problem + "]}", false);
    }

    private static void awaitText(BlockingQueue<String> texts, String part) throws InterruptedException {
        var text = texts.take();
        while (!text.contains(part)) {
            text = texts.take();
        }
    }

    @Test
    void keepsTheMessageBesideTheRefusalOfAReport() {
        var refusal = asItem("""
                {"code": "invalid_delay", "status": 400, "detail": "too long", "definite": true}""");
        try (var codeq = refusing(request -> request.path().contains("/results") && request.body().contains("delaySeconds") ? refusal : null)) {
            codeq.worker().consume("a", int.class, number -> {
                throw JobException.retry(Duration.ofHours(2), "locked");
            }).start();
            assertEquals("too long (invalid_delay): locked", codeq.create(NewTask.of("a", 1).maxAttempts(1)).await().error());
        }
    }

    @Test
    void repeatsClaimsWhileTheServerHasNoSpace() throws Exception {
        var refusal = new Transport.Response(507, NO_SPACE, false);
        try (var codeq = refusing(request -> !hasSpace.get() && request.path().contains("claim") ? refusal : null)) {
            codeq.worker().handle("a", int.class, number -> number).start();
            var task = codeq.create("a", 7);
            awaitText(logged, "no server accepts claims: the disk is full");
            hasSpace.set(true);
            assertEquals(7, task.await(int.class));
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {404, 507, 0})
    void completesTasksWhoseLogsAreRefusedOrUnanswered(int status) {
        var refusal = new Transport.Response(status, "{\"code\": \"refused\", \"definite\": true, \"retryAfterMs\": 600000}", false);
        try (var codeq = refusing(request -> {
            boolean isLog = request.path().contains("/logs");
            if (isLog && status == 0) {
                Client.sleep(Client.FOREVER);
            }
            return isLog ? refusal : null;
        })) {
            codeq.worker().consume("a", String.class, (text, job) -> job.log(text)).start();
            var tasks = List.of(codeq.create("a", "one"), codeq.create("a", "two"));
            tasks.forEach(task -> assertEquals(TaskState.COMPLETED, task.await().state()));
        }
        assertEquals(1, logged.stream().filter(text -> text.contains("cannot send the log")).count());
    }

    /** Drains a worker without a grace period while its handler runs. Only the program can interrupt the handler. */
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void finishesItsTasksWhenItIsDrained(boolean isClosed) throws Exception {
        var isDraining = new AtomicBoolean();
        var proceed = new CountDownLatch(1);
        var headers = new LinkedBlockingQueue<String>();
        try (var codeq = refusing(request -> {
            if (!request.path().contains("claim")) {
                return null;
            }
            headers.add(request.headers().get("Codeq-Worker"));
            return isDraining.get() ? DRAINING : null;
        })) {
            codeq.create("a", 1);
            var worker = codeq.worker().slots(2).grace(Duration.ZERO).consume("a", int.class, number -> {
                isDraining.set(true);
                proceed.await();
            }).start();
            awaitText(logged, "an operator drains the worker");
            var later = codeq.create("a", 2);
            if (isClosed) {
                worker.close();
            }
            proceed.countDown();
            worker.join();
            assertEquals(isClosed ? new Worker.Summary(0, 0, 0, 1, 0) : new Worker.Summary(1, 0, 0, 0, 0), worker.summary());
            assertEquals(0, later.refresh().attempts());
            assertLinesMatch(Stream.of("host=[\\w.-]+, slots=2, run=[0-9a-f]{16}"), headers.stream().distinct());
        }
    }

    @Test
    void endsTheProgramWithoutAnErrorAfterADrain() throws Exception {
        var isDraining = new AtomicBoolean();
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return isDraining.get() && request.path().contains("claim") ? DRAINING : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var task = codeq.create("slow", 4000);
            var program = WorkerTest.program("SlowWorker", server);
            try {
                assertEquals("started", program.inputReader().readLine());
                isDraining.set(true);
                assertEquals(0, program.waitFor());
                assertEquals(TaskState.COMPLETED, task.refresh().state());
            } finally {
                program.destroyForcibly();
            }
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void repeatsResultsWithoutSpaceAndDelaysNoOther(boolean isItem) throws Exception {
        var extensions = new LinkedBlockingQueue<String>();
        try (var codeq = refusing(request -> {
            if (request.path().contains("heartbeat")) {
                extensions.add(request.body());
            }
            if (hasSpace.get() || !request.path().contains("/results") || !request.body().contains("large")) {
                return null;
            }
            return isItem && request.body().split("taskId").length == 2 ? asItem(NO_SPACE) : new Transport.Response(507, NO_SPACE, false);
        })) {
            codeq.worker().lease(Duration.ofSeconds(15)).handle("a", String.class, text -> text).start();
            var large = new ArrayList<Task>();
            // One more than the worker has senders.
            for (int count = 0; count < 5; count++) {
                large.add(codeq.create(NewTask.of("a", "large").maxAttempts(1)));
                awaitText(logged, "is repeated until the server has space: the disk is full");
            }
            assertEquals("small", codeq.create("a", "small").await(String.class));
            awaitText(extensions, large.get(4).id());
            hasSpace.set(true);
            large.forEach(task -> assertEquals("large", task.await(String.class)));
        }
    }

    /** {@code ending} is part of the request that ends the attempt. */
    @ParameterizedTest
    @CsvSource({
        "save, 507, no_space, \"delaySeconds\":5", "wrapped, 429, quota_exceeded, \"delaySeconds\":5",
        "permanent, 429, queue_full, FAILED", "producer, 507, no_space, FAILED"})
    void releasesATaskWhoseOwnRequestFindsNoCapacity(String how, int status, String code, String ending) throws Exception {
        var refusals = new AtomicInteger();
        var endings = new LinkedBlockingQueue<String>();
        try (var codeq = refusing(request -> {
            if (request.path().contains("/abandon") || request.path().contains("/results")) {
                endings.add(request.body());
            } else if (request.path().contains("/save") || String.valueOf(request.body()).contains("\"child\"")) {
                // The second pause is too long for a handler.
                var problem = "{\"code\": \"%s\", \"definite\": true, \"retryAfterMs\": %d}";
                return new Transport.Response(status, problem.formatted(code, refusals.getAndIncrement() * 60_000), false);
            }
            return null;
        })) {
            codeq.create("a", 1);
            codeq.worker().consume("a", int.class, (number, job) -> {
                try {
                    switch (how) {
                        case "wrapped" -> job.addTasks(List.of(BatchTask.of(NewTask.of("child", 1))));
                        case "producer" -> codeq.create("child", 1);
                        default -> job.save("place", 1);
                    }
                } catch (CodeqException refusal) {
                    throw switch (how) {
                        case "wrapped" -> new IllegalStateException("cannot split", refusal);
                        case "permanent" -> JobException.fail("cannot save", refusal);
                        default -> refusal;
                    };
                }
            }).start();
            var found = endings.take();
            assertTrue(found.contains(ending) && refusals.get() >= 2, found + " after " + refusals + " refusals");
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import codeq.Transport.Request;
import codeq.Transport.Response;
import java.io.IOException;
import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Phaser;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * Concurrent creations share a request. The groups do not depend on time: the transport holds earlier requests, and a
 * group waits until it is full.
 */
@Timeout(600)
class SharingTest {
    /** The number of tasks that fill a group. */
    private static final int SIZE = 4;
    private static final ThreadLocal<String> TOKEN = ThreadLocal.withInitial(() -> "");

    private final MemoryServer memory = new MemoryServer();
    /** The number of tasks in each request, except for those of {@link #occupy}. */
    private final List<Integer> sizes = new CopyOnWriteArrayList<>();
    private final Semaphore held = new Semaphore(0);
    private final CountDownLatch ended = new CountDownLatch(1);
    /** Answers each shared request. */
    private volatile Transport shared = memory;

    /** A call in a thread of its own. */
    private record Caller(Thread thread, CompletableFuture<Task> outcome) {
        static Caller start(Supplier<Task> call) {
            var outcome = new CompletableFuture<Task>();
            var thread = new Thread(() -> outcome.completeAsync(call, Runnable::run));
            thread.start();
            return new Caller(thread, outcome);
        }

        /** Returns after the call has begun to wait in a group. */
        Caller waiting() throws InterruptedException {
            Time.until(() -> thread.getState() == Thread.State.TIMED_WAITING);
            return this;
        }

        Task task() {
            return outcome.join();
        }

        CodeqException error() {
            return (CodeqException) assertThrows(CompletionException.class, outcome::join).getCause();
        }
    }

    @AfterEach
    void endHeldRequests() {
        ended.countDown();
    }

    private Response answer(Request request) throws IOException, InterruptedException {
        if (request.body().contains("\"held\"")) {
            held.release();
            ended.await();
            return memory.send(request);
        }
        sizes.add(request.body().split("\"command\"").length - 1);
        return (request.path().contains("/batch") ? shared : memory).send(request);
    }

    private Codeq connect(Duration retryFor, Duration gather) {
        var transport = new Sharing(this::answer, SIZE, gather);
        var client = new Client(transport, new Cluster(List.of("memory")), Credentials.from(TOKEN::get), retryFor);
        return new TestCodeq(memory, client, new Codeq.Options(Json.standard(), List.of(), () -> null));
    }

    /** Keeps enough requests in flight that later creations form groups. */
    private Codeq occupy(Codeq codeq) throws InterruptedException {
        for (int count = 0; count < Sharing.REQUESTS; count++) {
            Caller.start(() -> codeq.create("held", 0));
        }
        held.acquire(Sharing.REQUESTS);
        return codeq;
    }

    private Codeq busy(Duration retryFor) throws InterruptedException {
        return occupy(connect(retryFor, Duration.ofDays(1)));
    }

    private static List<Caller> createEach(Codeq codeq, int count) {
        return IntStream.range(0, count).mapToObj(number -> Caller.start(() -> codeq.create("a", number))).toList();
    }

    private static void assertCreated(List<Caller> callers) {
        var payloads = callers.stream().map(caller -> caller.task().payload(int.class)).toList();
        assertEquals(IntStream.range(0, callers.size()).boxed().toList(), payloads);
    }

    private static Response problem(int status, String code) {
        return new Response(status, "{\"code\":\"" + code + "\",\"definite\":true}", false);
    }

    @Test
    void sendsASingleCallAtOnce() {
        assertCreated(createEach(connect(Duration.ZERO, Duration.ofDays(1)), 1));
        assertEquals(List.of(1), sizes);
    }

    @Test
    void givesEachCallItsOwnTaskErrorAndWarnings() throws Exception {
        var codeq = busy(Duration.ZERO);
        shared = request -> {
            var body = memory.send(request).body().replaceFirst("}$", ",\"warnings\":[{\"field\":\"tasks[1].priority\"}]}");
            return new Response(200, body, false);
        };
        var keyed = NewTask.of("a", 0).key("same");
        var first = Caller.start(() -> codeq.create(keyed)).waiting();
        var warned = Caller.start(() -> codeq.create("a", 1)).waiting();
        var repeated = Caller.start(() -> codeq.create(keyed));
        var refusal = Caller.start(() -> codeq.create("no spaces", 2)).error();
        assertCreated(List.of(first, warned));
        assertEquals(List.of(false, true), List.of(first.task().isReplayed(), repeated.task().isReplayed()));
        assertEquals(List.of(), first.task().warnings());
        assertEquals(List.of(new ServerWarning("priority", null)), warned.task().warnings());
        assertEquals(List.of("command", true), List.of(refusal.field(), refusal.isDefinite()));
        assertEquals(List.of(SIZE, 1), sizes);
    }

    @Test
    void sendsEachTaskAloneAfterTheRefusalOfTheRequest() throws Exception {
        shared = request -> problem(403, "event_type_not_allowed");
        assertCreated(createEach(busy(Duration.ZERO), SIZE));
        assertEquals(List.of(SIZE, 1, 1, 1, 1), sizes);
    }

    @Test
    void shrinksGroupsToTheLimitOfTheServer() throws Exception {
        var codeq = busy(Duration.ZERO);
        shared = request -> problem(400, "batch_too_large");
        assertCreated(createEach(codeq, SIZE));
        shared = memory;
        assertCreated(createEach(codeq, SIZE));
        assertEquals(List.of(SIZE, 1, 1, 1, 1, 2, 2), sizes);
    }

    @ParameterizedTest
    @ValueSource(strings = {"lost", "invalid", "unknown"})
    void retriesEachCallAloneWithItsKey(String fault) throws Exception {
        shared = request -> {
            memory.send(request);
            var item = "{\"code\":\"outcome_unknown\",\"status\":504}";
            return switch (fault) {
                case "invalid" -> new Response(200, "{\"results\":[]}", false);
                case "unknown" -> new Response(200, "{\"results\":[" + (item + ",").repeat(SIZE - 1) + item + "]}", false);
                default -> throw new IOException("reset");
            };
        };
        var callers = createEach(busy(Duration.ofMinutes(5)), SIZE);
        assertCreated(callers);
        assertFalse(callers.stream().anyMatch(caller -> caller.task().isReplayed()));
        assertEquals(List.of(SIZE, 1, 1, 1, 1), sizes);
        assertEquals(SIZE, memory.tasks("a").size());
        createEach(busy(Duration.ZERO), SIZE).forEach(caller -> assertFalse(caller.error().isDefinite()));
    }

    @Test
    void omitsTheTaskOfACallThatIsInterruptedBeforeTheRequest() throws Exception {
        var codeq = busy(Duration.ZERO);
        var first = Caller.start(() -> codeq.create("interrupted", 0)).waiting();
        var others = createEach(codeq, 2);
        for (var other : others) {
            other.waiting();
        }
        first.thread().interrupt();
        assertTrue(first.error().isDefinite());
        assertCreated(others);
        assertEquals(List.of(2), sizes);
    }

    @Test
    void continuesAfterTheInterruptionOrTheDeadlineOfACall() throws Exception {
        var codeq = busy(Duration.ZERO);
        var answered = new CountDownLatch(1);
        shared = request -> {
            answered.await();
            return memory.send(request);
        };
        var first = Caller.start(() -> codeq.create("interrupted", 0)).waiting();
        var others = createEach(codeq, 2);
        for (var other : others) {
            other.waiting();
        }
        var hasty = Caller.start(() -> codeq.within(Time.limit(500)).create("late", 0));
        Time.until(() -> !sizes.isEmpty());
        first.thread().interrupt();
        assertEquals(List.of(false, false), List.of(first.error().isDefinite(), hasty.error().isDefinite()));
        answered.countDown();
        assertCreated(others);
        assertEquals(List.of(SIZE), sizes);
    }

    @Test
    void endsARequestWithItsLastCall() throws Exception {
        var aborted = new CountDownLatch(1);
        shared = request -> {
            try {
                ended.await();
            } finally {
                aborted.countDown();
            }
            return memory.send(request);
        };
        var callers = createEach(busy(Duration.ZERO), SIZE);
        Time.until(() -> !sizes.isEmpty());
        callers.forEach(caller -> caller.thread().interrupt());
        aborted.await();
    }

    @Test
    void keepsLargeTasksOtherTracesAndOtherTokensApart() throws Exception {
        var codeq = busy(Duration.ZERO);
        var callers = new ArrayList<>(createEach(codeq, SIZE - 1));
        codeq.create("a", "x".repeat(Sharing.TASK_LENGTH));
        var trace = new TraceContext("00-" + "1".repeat(32) + "-" + "1".repeat(16) + "-01", null);
        assertEquals(trace, codeq.inTrace(trace).create("a", 0).trace());
        Caller.start(() -> {
            TOKEN.set("other");
            return codeq.create("a", 0);
        }).task();
        callers.add(Caller.start(() -> codeq.create("a", SIZE - 1)));
        assertCreated(callers);
        assertEquals(List.of(1, 1, 1, SIZE), sizes);
    }

    @Test
    void waitsOnlyBrieflyForASlowRequest() throws Exception {
        assertCreated(createEach(occupy(connect(Duration.ZERO, Duration.ofMillis(10))), 1));
    }

    @Test
    void sharesNoRequestsOfTheHttpClientOfAProgram() throws Exception {
        int count = 4 * SIZE;
        var arrivals = new Phaser(count);
        try (var server = new MemoryHttp() {
            @Override
            Response treat(Request request, Response answer) {
                if (request.path().contains("/batch")) {
                    arrivals.forceTermination();
                }
                arrivals.arriveAndAwaitAdvance();
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).http(HttpClient.newHttpClient()).connect()) {
            assertCreated(createEach(codeq, count));
            assertFalse(arrivals.isTerminated());
        }
    }

    @Test
    void createsTasksAfterTheClientIsClosed() throws Exception {
        var codeq = busy(Duration.ZERO);
        codeq.close();
        assertCreated(createEach(codeq, SIZE));
    }
}

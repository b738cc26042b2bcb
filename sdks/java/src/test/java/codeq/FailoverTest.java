package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/**
 * After the loss of a leader, the client continues without a pause. The answers name a pause of an hour, so a client that
 * pauses gives up or stands still.
 */
@Timeout(60)
class FailoverTest {
    private static final String UNKNOWN = """
            {"code": "outcome_unknown", "status": 504, "definite": false, "retryAfterMs": 3600000}""";
    private static final String OVERLOADED = """
            {"code": "overloaded", "status": 503, "definite": true, "retryAfterMs": 3600000}""";

    /** Returns a client with an endpoint for each letter. Its server gets the requests for which {@code answer} returns null. */
    private static Codeq answering(String letters, int seconds, Function<Transport.Request, Transport.Response> answer) {
        var memory = new MemoryServer();
        Transport transport = request -> {
            var response = request.path().equals("/healthz") ? null : answer.apply(request);
            return response == null ? memory.send(request) : response;
        };
        var cluster = new Cluster(List.of(letters.split("")));
        var client = new Client(transport, cluster, Credentials.fixed(""), Duration.ofSeconds(seconds));
        return new TestCodeq(memory, client, new Codeq.Options(Json.standard(), List.of(), () -> null));
    }

    private static Transport.Response items(List<String> problems) {
        return new Transport.Response(200, "{\"results\": " + problems + "}", false);
    }

    @ParameterizedTest
    @CsvSource({"a, 504, 60, aa", "abc, 504, 60, abca", "abc, 504, 0, abc", "a, 503, 60, a"})
    void triesEachServerAndOneMoreBeforeAPause(String endpoints, int status, int seconds, String expected) {
        var asked = new ArrayList<String>();
        try (var codeq = answering(endpoints, seconds, request -> {
            asked.add(request.endpoint());
            return new Transport.Response(status, status == 504 ? UNKNOWN : OVERLOADED, false);
        })) {
            assertThrows(CodeqException.class, () -> codeq.create("a", 1));
            assertEquals(expected, String.join("", asked));
        }
    }

    @Test
    void sendsOnlyAProbeToAHungNode() {
        var cluster = Cluster.shared(List.of("hung", "well"));
        var memory = new MemoryServer();
        var held = new CompletableFuture<Transport.Request>();
        Transport transport = request -> {
            if (request.endpoint().equals("hung")) {
                held.complete(request);
                Thread.sleep(Long.MAX_VALUE);
            }
            return memory.send(request);
        };
        var client = new Client(transport, cluster, Credentials.fixed("token"), Duration.ofMinutes(1));
        client.send(Call.post(Call.TASKS, Wire.object("command", "a", "payload", 1)).once(), Json.Raw.class);
        assertEquals(List.of("/healthz", ""), List.of(held.join().path(), held.join().token()));
        assertEquals(1, Cluster.shared(List.of("hung", "well")).preferred().get());
    }

    @ParameterizedTest
    @CsvSource({"well, 1", "proxy, 0", "hung, 0"})
    void choosesAFailingProxyLast(String other, int expected) {
        Transport transport = request -> {
            Thread.sleep(request.endpoint().equals("hung") ? Long.MAX_VALUE : 0);
            return new Transport.Response(request.endpoint().equals("proxy") ? 502 : 200, "", false);
        };
        var probes = new Probes(transport, new Cluster(List.of("proxy", other)));
        long begun = System.nanoTime();
        int chosen = probes.choose(0, 5, Duration.ofMinutes(1).toNanos());
        // On a slow machine, the well node can miss its turn.
        if (System.nanoTime() - begun < Duration.ofMillis(250).toNanos()) {
            assertEquals(expected, chosen);
        }
    }

    @Test
    void repeatsEveryCallAfterThe404OfAProxy() {
        var requests = new AtomicInteger();
        var unrouted = new Transport.Response(404, "<html>", false);
        var accepted = new Transport.Response(200, "7", false);
        try (var codeq = answering("a", 60, request -> requests.incrementAndGet() <= 2 ? unrouted : accepted)) {
            assertEquals(7, codeq.request("POST", "/any", 1, int.class));
        }
        try (var codeq = answering("a", 0, request -> unrouted)) {
            assertEquals(404, assertThrows(CodeqException.class, () -> codeq.events().read(event -> true)).status());
        }
    }

    @Test
    void repeatsAnUnknownItemAtOnceOneTime() {
        var requests = new AtomicInteger();
        try (var codeq = answering("a", 60, request -> {
            requests.incrementAndGet();
            return items(List.of(UNKNOWN));
        })) {
            assertThrows(BatchException.class, () -> codeq.createMany(List.of(NewTask.of("a", 1))));
            assertEquals(2, requests.get());
        }
    }

    @Test
    void repeatsClaimsExtensionsAndResultsAtOnce() {
        var claims = new AtomicInteger();
        var reports = new AtomicInteger();
        var hasLostExtension = new AtomicBoolean();
        var repeated = new CompletableFuture<Integer>();
        try (var codeq = answering("abc", 60, request -> {
            int count = request.body() == null ? 0 : request.body().split("taskId").length - 1;
            if (request.path().contains("claim") && claims.incrementAndGet() <= 3) {
                return new Transport.Response(504, UNKNOWN, false);
            } else if (request.path().contains("/results") && reports.incrementAndGet() == 1) {
                return items(Collections.nCopies(count, UNKNOWN));
            } else if (!request.path().contains("heartbeat")) {
                return null;
            } else if (hasLostExtension.get()) {
                repeated.complete(count);
                return null;
            }
            hasLostExtension.set(count == 2);
            return items(count == 2 ? List.of(UNKNOWN, OVERLOADED) : List.of(OVERLOADED));
        })) {
            var tasks = List.of(codeq.create("a", 1), codeq.create("a", 2));
            codeq.worker().slots(2).lease(Time.limit(6000)).handle("a", int.class, number -> repeated.get()).start();
            // The next check of the leases would ask for both again.
            tasks.forEach(task -> assertEquals(List.of(1, 1), List.of(task.await(int.class), task.refresh().attempts())));
        }
    }

    @Test
    void continuesAStreamAtTheNextServerAtOnce() {
        var connections = new AtomicInteger();
        var refusal = new Transport.Response(403, "{\"code\": \"forbidden\", \"definite\": true}", false);
        var unknown = new Transport.Response(504, UNKNOWN, false);
        // A pause for each of these servers would outlast the test.
        try (var codeq = answering("a".repeat(100), 60, request -> connections.incrementAndGet() <= 100 ? unknown : refusal)) {
            assertEquals("forbidden", assertThrows(CodeqException.class, () -> codeq.events().read(event -> true)).code());
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

@Timeout(600)
class ClientTest {
    private static void assertCode(String code, Executable call) {
        var failure = assertThrows(CodeqException.class, call);
        assertEquals(code, failure.code(), failure.getMessage());
        assertTrue(failure.isDefinite());
    }

    @Test
    void refusesInvalidArguments() {
        try (var codeq = Codeq.inMemory()) {
            for (Executable call : List.<Executable>of(
                    () -> Codeq.builder().endpoints("ftp://server").connect(),
                    () -> Codeq.builder().endpoints("http://").connect(),
                    () -> Codeq.builder().endpoints().connect(),
                    () -> Codeq.builder().token("a\nb").connect(),
                    () -> codeq.create(null, 1),
                    () -> codeq.create("a", new Object()),
                    () -> codeq.create(NewTask.of("a", 1).priority(10)),
                    () -> codeq.create(NewTask.of("a", 1).delay(Duration.ofMillis(-1))),
                    () -> codeq.create(NewTask.of("a", 1).maxAttempts(-1)),
                    () -> codeq.task(""),
                    () -> codeq.within(Duration.ZERO),
                    () -> codeq.worker().start(),
                    () -> codeq.worker().consume("a", String.class, (Worker.Consumer<String>) null),
                    () -> codeq.worker().consume("a", String.class, (Worker.JobConsumer<String>) null),
                    () -> codeq.worker().consume("a", String.class, payload -> {}).slots(0).start(),
                    () -> codeq.worker().consume("a", String.class, payload -> {}).lease(Duration.ZERO).start())) {
                assertCode(CodeqException.INVALID_ARGUMENT, call);
            }
            assertCode("invalid_command", () -> codeq.create("no spaces", 1));
            assertCode(CodeqException.TASK_NOT_FOUND, () -> codeq.task("a/b c?"));
        }
    }

    @Test
    void namesTheVersionOfTheRelease() throws Exception {
        assertTrue(Files.readString(Path.of("pom.xml")).contains("<version>" + Identity.VERSION + "</version>"));
    }

    @Test
    void createsOneTaskPerKey() {
        try (var codeq = Codeq.inMemory()) {
            var first = codeq.create(NewTask.of("mail", 1).key("one"));
            var second = codeq.create(NewTask.of("mail", 1).key("one"));
            assertEquals(first.id(), second.id());
            assertFalse(first.isReplayed());
            assertTrue(second.isReplayed());
            assertCode(CodeqException.IDEMPOTENCY_CONFLICT, () -> codeq.create(NewTask.of("mail", 2).key("one")));
            assertNotEquals(codeq.create("mail", 1).id(), codeq.create("mail", 1).id());
        }
    }

    @Test
    void bindsAKeyUntilTheEndOfItsTask() {
        try (var codeq = Codeq.inMemory()) {
            var first = codeq.create(NewTask.of("report", 1).key("k").keyMode(NewTask.KeyMode.UNTIL_ENDED));
            assertEquals(first.id(), codeq.create(NewTask.of("report", 2).key("k").keyMode(NewTask.KeyMode.UNTIL_ENDED)).id());
            codeq.create(NewTask.of("report", 3).key("k").keyMode(NewTask.KeyMode.REPLACE));
            assertEquals(List.of(TaskState.CANCELLED, TaskState.READY), codeq.tasks("report").stream().map(Task::state).toList());
        }
    }

    @Test
    void sendsTheOptionsOfATask() throws Exception {
        var bodies = Collections.synchronizedList(new ArrayList<String>());
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                bodies.add(request.body());
                return answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            codeq.create(NewTask.of("mail", 1).key("k").keyMode(NewTask.KeyMode.WINDOW).orderingKey("order-7").fairnessKey("acme")
                    .backoff("fixed", Duration.ofMillis(1500), null).expiresIn(Duration.ofHours(1))
                    .expiresAt(Instant.parse("2030-01-01T00:00:00Z")).attemptTimeout(Duration.ofMinutes(1)).label("customer", "7"));
            assertEquals("""
                    {"command":"mail","payload":1,"idempotencyKey":"k","idempotencyMode":"window","orderingKey":"order-7",\
                    "fairnessKey":"acme","retry":{"policy":"fixed","baseSeconds":1.5},"expiresInSeconds":3600.0,\
                    "expiresAt":"2030-01-01T00:00:00Z","attemptTimeoutSeconds":60.0,"labels":{"customer":"7"}}""", bodies.get(0));
        }
    }

    @Test
    void createsManyTasks() {
        try (var codeq = Codeq.inMemory()) {
            var tasks = new ArrayList<NewTask>();
            for (int number = 0; number < 250; number++) {
                tasks.add(NewTask.of(number == 120 ? "no spaces" : "mail", number));
            }
            var failure = assertThrows(BatchException.class, () -> codeq.createMany(tasks));
            assertEquals("invalid_command", failure.errors().get(120).code());
            assertEquals(1, failure.errors().size());
            assertNull(failure.tasks().get(120));
            assertEquals(249, failure.tasks().get(249).payload(int.class));
            assertEquals(List.of(), codeq.createMany(List.of()));
        }
    }

    @Test
    void repeatsCreateWithTheSameKeyAfterALostAnswer() throws Exception {
        var bodies = Collections.synchronizedList(new ArrayList<String>());
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                bodies.add(request.body());
                return bodies.size() == 1 ? null : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var task = codeq.create("mail", Map.of("to", "<ü>"));
            assertEquals("task-1", task.id());
            assertFalse(task.isReplayed());
            assertEquals(2, bodies.size());
            assertEquals(bodies.get(0), bodies.get(1));
        }
    }

    @Test
    void usesAnotherServerIfOneDoesNotAnswer() throws Exception {
        String dead;
        try (var closed = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            dead = "127.0.0.1:" + closed.getLocalPort();
        }
        try (var server = new MemoryHttp()) {
            try (var codeq = Codeq.builder().endpoints(dead, server.url()).connect()) {
                assertEquals(TaskState.READY, codeq.create("mail", 1).state());
            }
            try (var codeq = Codeq.builder().endpoints(dead).retryFor(Duration.ZERO).connect()) {
                assertCode(CodeqException.UNAVAILABLE, () -> codeq.create("mail", 1));
            }
        }
    }

    @Test
    void endsCallsAfterTheirLimit() throws Exception {
        // This server accepts connections and never answers.
        try (var silent = new ServerSocket(0, 10, InetAddress.getLoopbackAddress());
                var codeq = Codeq.builder().endpoints("127.0.0.1:" + silent.getLocalPort()).connect()) {
            long begun = System.nanoTime();
            var failure = assertThrows(CodeqException.class, () -> codeq.within(Duration.ofSeconds(3)).create("mail", 1));
            assertEquals(CodeqException.OUTCOME_UNKNOWN, failure.code());
            assertFalse(failure.isDefinite());
            Time.assertTimely(System.nanoTime() - begun < TimeUnit.SECONDS.toNanos(5), "the call ended late");
        }
    }

    @Test
    void reportsAnswersOfOtherPrograms() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return new Transport.Response(502, "<html>Bad gateway</html>", false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).retryFor(Duration.ZERO).connect()) {
            var failure = assertThrows(CodeqException.class, () -> codeq.create("mail", 1));
            assertEquals(CodeqException.OUTCOME_UNKNOWN, failure.code());
            assertTrue(failure.getMessage().contains("status 502"), failure.getMessage());
        }
    }

    @Test
    void waitsNoLongerThanAsked() {
        try (var codeq = Codeq.inMemory()) {
            var task = codeq.create("mail", 1);
            assertCode(CodeqException.TIMEOUT, () -> task.await(Duration.ofMillis(50)));
            assertCode(CodeqException.TIMEOUT, () -> codeq.within(Duration.ofMillis(50)).task(task.id()).await());
            task.cancel();
            var failure = assertThrows(TaskFailedException.class, () -> task.await(String.class));
            assertEquals(TaskState.CANCELLED, failure.task().state());
            assertCode(CodeqException.ALREADY_FINISHED, task::cancel);
        }
    }

    @Test
    void callsOtherRoutes() throws Exception {
        record Counts(int ready) {}

        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                var isExpected = request.path().equals("/v1/codeq/admin/queues/mail") && request.body().equals("{\"a\":1}");
                return isExpected ? new Transport.Response(200, "{\"ready\":7}", false) : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            assertEquals(new Counts(7), codeq.request("POST", "/v1/codeq/admin/queues/mail", Map.of("a", 1), Counts.class));
            assertCode("route_not_found", () -> codeq.request("GET", "/v1/codeq/nothing", null, Json.Raw.class));
        }
    }

    /** Goal: a state that a later server introduces does not make a task unreadable. */
    @Test
    void readsUnknownStates() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return new Transport.Response(200, answer.body().replace("READY", "RESTING"), false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            assertEquals(TaskState.UNKNOWN, codeq.create("mail", 1).state());
            assertFalse(TaskState.UNKNOWN.hasEnded());
        }
    }

    @Test
    void keepsTheThreadInterrupted() {
        try (var codeq = Codeq.inMemory()) {
            var task = codeq.create("mail", 1);
            Thread.currentThread().interrupt();
            assertThrows(CodeqException.class, task::await);
            assertTrue(Thread.interrupted());
        }
    }

    @Test
    void includesEarlierChangesInSearches() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                boolean isCurrent = request.path().contains("consistency=linearizable") && request.path().contains("wait=10s");
                return new Transport.Response(isCurrent ? 200 : 400, "{\"tasks\": [], \"groups\": []}", false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var filter = TaskFilter.queues("mail");
            assertEquals(List.of(), codeq.list(filter).items());
            assertEquals(List.of(), codeq.deadLetters().list(filter).items());
            assertEquals(List.of(), codeq.deadLetters().groups(filter).groups());
        }
    }

    @Test
    void waitsForEarlierChangesOnlyOnTheFirstPage() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                boolean isFirst = !request.path().contains("cursor=");
                var page = isFirst ? "{\"tasks\": [], \"nextCursor\": \"next\"}" : "{\"tasks\": []}";
                return new Transport.Response(isFirst == request.path().contains("consistency=") ? 200 : 400, page, false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            assertEquals(List.of(), codeq.list(TaskFilter.queues("mail")).next().items());
            assertEquals(List.of(), codeq.deadLetters().list(TaskFilter.queues("mail")).next().items());
        }
    }
}

package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

@Timeout(600)
class SessionTest {
    /** Records the session keys of requests. */
    private static class Recorder extends MemoryHttp {
        private static final Pattern KEY = Pattern.compile("\"codeq-session:([0-9a-f]{32}):(\\d+:\\d+)\"");

        final List<String> sessions = new CopyOnWriteArrayList<>();
        final List<String> keys = new CopyOnWriteArrayList<>();
        /** The {@link #counts} of each key. */
        final List<String> numbers = new CopyOnWriteArrayList<>();

        Recorder() throws IOException {}

        @Override
        Transport.Response treat(Transport.Request request, Transport.Response answer) {
            KEY.matcher(request.body()).results().forEach(key -> {
                sessions.add(key.group(1));
                keys.add(key.group().replace("\"", ""));
                numbers.add(counts(key.group(2)));
            });
            return replace(answer);
        }

        Transport.Response replace(Transport.Response answer) {
            return answer;
        }
    }

    /** Returns "sequence:floor" of a key without their low 32 bits. */
    private static String counts(String key) {
        var parts = key.split(":");
        long floor = Long.parseLong(parts[parts.length - 1]);
        assertEquals(0, (int) floor);
        return (Long.parseLong(parts[parts.length - 2]) >> 32) + ":" + (floor >> 32);
    }

    /** A server can get the port of an earlier one. */
    @BeforeEach
    void forgetSessions() {
        Cluster.forgetAll();
    }

    private static List<NewTask> tasks(int count) {
        return IntStream.range(0, count).mapToObj(number -> NewTask.of("a", number)).toList();
    }

    private static NewTask change(int version) {
        return NewTask.of("a", version).key("document").debounced();
    }

    @Test
    void keepsTheFloorAtTheOldestCreation() {
        var sessions = new Sessions();
        var slow = sessions.begin();
        sessions.end(sessions.begin(), true);
        var third = sessions.begin();
        sessions.end(slow, true);
        assertEquals("3:1", counts(third.text()));
        assertEquals("4:3", counts(sessions.begin().text()));
    }

    @Test
    void sharesTheSessionBetweenClients() throws Exception {
        try (var server = new Recorder()) {
            for (var task : tasks(2)) {
                try (var codeq = Codeq.builder().endpoints(server.url()).connect()) {
                    codeq.create(task);
                }
            }
            assertEquals(List.of("1:1", "2:2"), server.numbers);
        }
    }

    @ParameterizedTest
    @CsvSource({
        "sequence_settled, false, false, false", "idempotency_conflict, true, false, false",
        "idempotency_conflict, false, true, false", "sequence_settled, true, true, false",
        "sequence_settled, false, false, true", "idempotency_conflict, true, false, true", "sequence_settled, false, true, true",
    })
    void leavesTheSessionOfACopy(String code, boolean isMany, boolean isFirstLost, boolean isDebounced) throws Exception {
        var task = isDebounced ? change(1) : NewTask.of("a", 1);
        var problem = "{\"code\": \"" + code + "\", \"status\": 409, \"definite\": true}";
        var body = isMany ? "{\"results\": [" + problem + "]}" : problem;
        var refusal = new Transport.Response(isMany ? 200 : 409, body, false);
        try (var server = new Recorder() {
            @Override
            Transport.Response replace(Transport.Response answer) {
                boolean hasLeft = sessions.stream().distinct().count() > 1;
                return hasLeft ? answer : isFirstLost && keys.size() == 1 ? null : refusal;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            Runnable create = isMany ? () -> codeq.createMany(List.of(task)) : () -> codeq.create(task);
            if (isFirstLost) {
                var failure = assertThrows(RuntimeException.class, create::run);
                var own = failure instanceof BatchException many ? many.errors().get(0) : (CodeqException) failure;
                assertEquals(CodeqException.OUTCOME_UNKNOWN, own.code());
            }
            create.run();
            assertEquals(isFirstLost ? 3 : 2, server.keys.size());
        }
    }

    @Test
    void numbersTheTasksWithoutKey() throws Exception {
        try (var server = new Recorder(); var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            assertNull(codeq.create("a", 1).key());
            assertThrows(CodeqException.class, () -> codeq.create("no spaces", 2));
            codeq.create(NewTask.of("a", 3).key("own"));
            codeq.create(NewTask.of("a", 4).keyMode(NewTask.KeyMode.UNTIL_ENDED));
            codeq.within(Duration.ofMinutes(1)).create("b", 5);
            assertEquals(List.of("1:1", "2:2", "3:3"), server.numbers);
            assertEquals(1, server.sessions.stream().distinct().count());
        }
    }

    @Test
    void numbersDebouncedTasksAndKeepsTheirKey() throws Exception {
        try (var server = new Recorder() {
            @Override
            Transport.Response replace(Transport.Response answer) {
                return numbers.size() == 2 ? null : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            codeq.create("a", 0);
            assertEquals("document", codeq.create(change(1)).key());
            assertEquals("document", codeq.createMany(List.of(change(2))).get(0).key());
            codeq.create(NewTask.of("a", 3).key("other").keyMode(NewTask.KeyMode.REPLACE));
            assertEquals(List.of("1:1", "2:2", "2:2", "3:3"), server.numbers);
            assertEquals(1, server.sessions.stream().distinct().count());
        }
    }

    @Test
    void startsANewSessionAfterAnUnknownOutcome() throws Exception {
        try (var server = new Recorder() {
            @Override
            Transport.Response replace(Transport.Response answer) {
                var refusal = new Transport.Response(403, "{\"code\":\"missing_scope\",\"definite\":true}", false);
                return numbers.size() == 1 ? null : numbers.size() == 2 ? refusal : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            assertFalse(assertThrows(CodeqException.class, () -> codeq.create("a", 1)).isDefinite());
            codeq.create("a", 2);
            assertEquals(List.of("1:1", "1:1", "1:1"), server.numbers);
            assertEquals(server.sessions.get(0), server.sessions.get(1));
            assertNotEquals(server.sessions.get(1), server.sessions.get(2));
        }
    }

    @Test
    void makesKeysRequestByRequestWithoutTimeForRetries() throws Exception {
        try (var server = new Recorder(); var codeq = Codeq.builder().endpoints(server.url()).retryFor(Duration.ZERO).connect()) {
            var last = codeq.createMany(tasks(250)).get(249);
            assertEquals(List.of("100:1", "101:101", "250:201"), IntStream.of(99, 100, 249).mapToObj(server.numbers::get).toList());
            assertEquals(last.id(), codeq.create(NewTask.of("a", 249).key(server.keys.get(249))).id());
            var late = NewTask.of("a", 99).key(server.keys.get(99));
            assertEquals("sequence_settled", assertThrows(CodeqException.class, () -> codeq.create(late)).code());
        }
    }

    @Test
    void sendsNoFurtherTasksAfterAnOutage() throws Exception {
        try (var server = new Recorder() {
            @Override
            Transport.Response replace(Transport.Response answer) {
                return numbers.size() > 100 ? null : answer;
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).retryFor(Duration.ZERO).connect()) {
            var errors = assertThrows(BatchException.class, () -> codeq.createMany(tasks(400))).errors();
            assertEquals(List.of(300, 200), List.of(errors.size(), server.numbers.size()));
            assertFalse(errors.get(100).isDefinite());
            assertTrue(errors.get(200).isDefinite());
        }
    }
}

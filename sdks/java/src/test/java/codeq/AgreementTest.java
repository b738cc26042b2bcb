package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Function;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** In each case, the server in memory agrees with the real one, or warns once. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
class AgreementTest {
    private String queue;

    /** {@code expected} is the result at the real server. A warning must contain {@code name}. */
    private record Case(String name, boolean warns, String expected, Function<Codeq, Object> play) {}

    @TestFactory
    Stream<DynamicTest> agreesOrWarns() {
        var day = Duration.ofDays(1);
        return Stream.of(
                new Case("priority", false, "[2, 1]", codeq -> claimed(codeq, task(1), task(2).priority(9))),
                new Case("size", false, "payload_too_large", codeq -> claimed(codeq, task("x".repeat(2 << 20)))),
                new Case("same key", false, "[1]", codeq -> claimed(codeq, task(1).key(queue), task(1).key(queue))),
                new Case("other payload", false, "idempotency_conflict",
                        codeq -> claimed(codeq, task(1).key(queue), task(2).key(queue))),
                new Case("repeated idempotencyKey", true, "idempotency_conflict",
                        codeq -> claimed(codeq, task(1).key(queue), task(1).key(queue).priority(9))),
                new Case("orderingKey", true, "[1]",
                        codeq -> claimed(codeq, task(1).orderingKey("k"), task(2).orderingKey("k"))),
                new Case("delaySeconds", true, "[2]", codeq -> claimed(codeq, task(1).delay(day), task(2))),
                new Case("fairnessKey", true, "k",
                        codeq -> codeq.createMany(List.of(task(1).fairnessKey("k"))).get(0).fairnessKey()),
                new Case("expiresInSeconds", true, "OPEN",
                        codeq -> codeq.batches().create(new NewBatch().open().task(task(1).expiresIn(day))).state()),
                new Case("schedules", true, "x",
                        codeq -> codeq.schedules().set("x", Schedules.Times.every(day), task(1)).name()))
                .map(each -> DynamicTest.dynamicTest(each.name(), () -> compare(each)));
    }

    private void compare(Case each) {
        queue = "java-" + UUID.randomUUID();
        assertEquals(each.expected(), play(each, Codeq.connect()));
        var logged = new CopyOnWriteArrayList<String>();
        var log = Logger.getLogger("codeq");
        log.setFilter(entry -> entry.getMessage().contains("in memory") && logged.add(entry.getMessage()));
        try {
            var found = play(each, Codeq.inMemory());
            assertLinesMatch(each.warns() ? List.of(".*" + each.name() + ".*") : List.of(), logged);
            if (!each.warns()) {
                assertEquals(each.expected(), found);
            }
        } finally {
            log.setFilter(null);
        }
    }

    private static String play(Case each, Codeq codeq) {
        try (codeq) {
            return String.valueOf(each.play().apply(codeq));
        } catch (CodeqException refusal) {
            return refusal.code();
        }
    }

    private NewTask task(Object payload) {
        return NewTask.of(queue, payload);
    }

    /** Creates tasks, and returns the payloads that one claim gets. */
    private List<Json.Raw> claimed(Codeq codeq, NewTask... tasks) {
        List.of(tasks).forEach(codeq::create);
        var claim = Call.post(Call.TASKS + "/claim/batch", Map.of("commands", List.of(queue), "count", 4));
        return codeq.send(claim, Wire.Tasks.class).tasks().stream().map(Wire.TaskData::payload).toList();
    }
}

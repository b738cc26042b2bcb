package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** The conditions of a search, and its pages. */
@Timeout(600)
class SearchTest {
    @Test
    void followsPartialPagesWithoutTasks() {
        var pages = List.of(
                "{\"tasks\": [], \"partial\": true, \"scanned\": 900, \"nextCursor\": \"b\"}",
                "{\"tasks\": [], \"partial\": true, \"scanned\": 800, \"nextCursor\": \"c\"}",
                "{\"tasks\": [{\"id\": \"found\"}], \"scanned\": 7}").iterator();
        try (var codeq = RefusalTest.refusing(request -> new Transport.Response(200, pages.next(), false))) {
            var first = codeq.list(TaskFilter.all().payloadContains("ada"));
            assertTrue(first.isPartial());
            assertEquals(900, first.scanned());
            assertEquals(List.of("found"), first.all().map(Task::id).toList());
        }
    }

    @Test
    @EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
    @EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
    void findsByPayloadShortIdAndInstance() throws Exception {
        var name = "java-" + UUID.randomUUID();
        var started = new CountDownLatch(1);
        var proceed = new CountDownLatch(1);
        try (var codeq = Codeq.connect()) {
            codeq.create(NewTask.of(name, Map.of("order", Map.of("id", 16), "to", "Bob")).delay(Duration.ofHours(1)));
            var wanted = codeq.create(NewTask.of(name, Map.of("order", Map.of("id", 15), "to", "Ada")).maxAttempts(1));
            codeq.worker().instance(name).consume(name, Object.class, payload -> {
                started.countDown();
                proceed.await();
                throw JobException.retry("no paper");
            }).start();
            started.await();
            var shortId = wanted.id().replace("-", "").substring(17).replaceAll("^0{0,11}", "");
            for (var filter : List.of(
                    TaskFilter.queues(name).payloadContains("aDA"), TaskFilter.queues(name).shortId(shortId), TaskFilter.all().instance(name),
                    TaskFilter.queues(name).payloadField("order.id", "15").payloadField("to", "Ada"))) {
                assertEquals(List.of(wanted.id() + name), codeq.list(filter).all().map(task -> task.id() + task.instance()).toList());
            }
            proceed.countDown();
            var changes = wanted.await().history().items();
            assertEquals(name, changes.get(changes.size() - 1).actor().instance());
            assertEquals(0, ServerTest.changed(codeq.deadLetters().purge(TaskFilter.queues(name).payloadField("order.id", "16"))));
            assertEquals(1, ServerTest.changed(codeq.deadLetters().purge(TaskFilter.queues(name).payloadField("order.id", "15"))));
        }
    }
}

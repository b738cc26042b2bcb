package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.parallel.Isolated;

/** Tests the warnings for calls that do not have their intended effect. */
@Isolated
@Timeout(600)
class WarningTest {
    private static List<String> loggedBy(Runnable calls) {
        var logged = new CopyOnWriteArrayList<String>();
        var log = Logger.getLogger("codeq");
        log.setFilter(entry -> logged.add(entry.getMessage()));
        try {
            calls.run();
        } finally {
            log.setFilter(null);
        }
        return logged;
    }

    @Test
    void warnsOfAModeWithoutKeyOnceForEachQueue() {
        try (var codeq = Codeq.inMemory()) {
            assertLinesMatch(List.of(".*untilEnded has no effect.* queue a;.*", ".*debounce has no effect.* queue b;.*"), loggedBy(() -> {
                codeq.create(NewTask.of("a", 1).keyMode(NewTask.KeyMode.UNTIL_ENDED));
                codeq.create(NewTask.of("a", 1).keyMode(NewTask.KeyMode.UNTIL_ENDED));
                codeq.createMany(List.of(NewTask.of("b", 1).debounced(), NewTask.of("c", 1).key("c").debounced()));
                codeq.create(NewTask.of("c", 1).keyMode(NewTask.KeyMode.WINDOW));
            }));
            assertEquals(2, codeq.tasks("a").size());
        }
    }

    @Test
    @EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
    void warnsOfASupersededDeclaration() {
        try (var server = TestServer.start()) {
            assertLinesMatch(List.of("the schedules of \"shop\" are unchanged.*"), loggedBy(() -> {
                List.of("old", "new", "old").forEach(name -> server.client().schedules().declare("shop", ScheduleKeeperTest.named(name)));
            }));
        }
    }

    @Test
    @EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
    void warnsIfTheClockAdvancesBesideABusyWorker() throws InterruptedException {
        try (var server = TestServer.start()) {
            var started = new CountDownLatch(1);
            var proceed = new CountDownLatch(1);
            server.client().worker().consume("a", int.class, payload -> {
                started.countDown();
                proceed.await();
            }).start();
            server.client().create("a", 1);
            started.await();
            var logged = loggedBy(() -> {
                server.advance(Duration.ofMillis(1), Duration.ZERO);
                server.advance(Duration.ofMillis(1), Duration.ofMillis(1));
            });
            proceed.countDown();
            assertLinesMatch(List.of("the clock advances.*the queues \\[a\\] still have tasks.*"), logged);
        }
    }
}

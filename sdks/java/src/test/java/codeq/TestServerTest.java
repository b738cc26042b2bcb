package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.TempDir;

@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@Timeout(600)
class TestServerTest {
    @Test
    void advancesTheClock() {
        try (var server = TestServer.start()) {
            var task = server.client().create(NewTask.of("reminder", "you@example.org").delay(Duration.ofDays(1)));
            assertEquals(TaskState.DELAYED, task.state());
            server.advance(Duration.ofDays(1));
            assertEquals(TaskState.READY, task.refresh().state());
        }
    }

    @Test
    void waitsForEachAttemptBeforeItAdvances() {
        try (var server = TestServer.start()) {
            server.client().worker().consume("a", int.class, (payload, job) -> {
                Thread.sleep(100);
                if (job.attempt() < 3) {
                    throw JobException.retry(Duration.ofHours(1), "busy");
                }
            }).start();
            var task = server.client().create("a", 1);
            for (int step = 0; step < 3; step++) {
                server.advance(Duration.ofHours(2), Duration.ofHours(1));
            }
            assertEquals(List.of(TaskState.COMPLETED, 3), List.of(task.refresh().state(), task.refresh().attempts()));
        }
    }

    @Test
    void doesNotWaitForTasksThatAreHeldBack() {
        try (var server = TestServer.start()) {
            server.client().worker().consume("a", int.class, payload -> {
                throw JobException.retry(Duration.ofHours(1), "busy");
            }).start();
            server.client().create(NewTask.of("a", 1).orderingKey("b"));
            var second = server.client().create(NewTask.of("a", 2).orderingKey("b"));
            server.advance(Duration.ofSeconds(1), Duration.ofHours(1));
            assertEquals(0, second.refresh().attempts());
        }
    }

    @Test
    void explainsAFailedStart(@TempDir Path folder) {
        var missing = assertThrows(IllegalStateException.class, () -> TestServer.start(folder.resolve("codeq")));
        assertTrue(missing.getMessage().contains("CODEQ_PROGRAM"));
        var refused = assertThrows(IllegalStateException.class, () -> TestServer.start("--no-such-flag"));
        assertTrue(refused.getMessage().contains("valid flags"));
    }

    @Test
    void replacesTheSchedulesOfAnOwner() {
        try (var server = TestServer.start()) {
            var schedules = server.client().schedules();
            assertTrue(schedules.declare("shop", ScheduleKeeperTest.named("old")).inEffect());
            assertTrue(schedules.declare("shop", ScheduleKeeperTest.named("new")).inEffect());
            assertFalse(schedules.declare("shop", ScheduleKeeperTest.named("old")).inEffect());
            var found = schedules.list("a").all().map(Schedules.Schedule::name);
            assertEquals(List.of("new"), found.toList());
        }
    }
}

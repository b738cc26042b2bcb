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

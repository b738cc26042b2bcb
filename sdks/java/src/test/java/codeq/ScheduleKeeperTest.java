package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

@Timeout(600)
class ScheduleKeeperTest {
    static List<Schedules.Definition> named(String... names) {
        var daily = Schedules.Times.every(Duration.ofDays(1));
        return Stream.of(names).map(name -> new Schedules.Definition(name, daily, NewTask.of("a", 1))).toList();
    }

    private static Transport.Response refusal(int status, String code) {
        return new Transport.Response(status, "{\"code\": \"" + code + "\", \"definite\": true}", false);
    }

    @Test
    void repeatsTheDeclarationUntilTheWorkerStops() throws Exception {
        var senders = new CopyOnWriteArrayList<Thread>();
        var accepted = new Transport.Response(200, "{\"renewAfterSeconds\": 0.05}", false);
        try (var codeq = RefusalTest.refusing(request -> {
            if (!request.path().contains("/schedule-owners/shop")) {
                return null;
            }
            senders.add(Thread.currentThread());
            return senders.size() == 1 ? refusal(503, "no_leader") : accepted;
        })) {
            var worker = codeq.worker().schedules("shop", named("x")).consume("a", int.class, number -> {}).start();
            Time.until(() -> senders.size() >= 3);
            assertFalse(worker.isStopped());
            worker.close();
            senders.get(0).join();
        }
    }

    @ParameterizedTest
    @CsvSource({"404, route_not_found", "405, method_not_allowed", "503, upgrade_in_progress"})
    void setsEachScheduleOnceAtAnOlderServer(int status, String code) throws Exception {
        var names = new CopyOnWriteArrayList<String>();
        try (var codeq = RefusalTest.refusing(request -> {
            if (request.path().contains("/schedule-owners/")) {
                return refusal(status, code);
            }
            names.add(request.path().replaceAll(".*/|\\?.*", ""));
            return names.size() == 1 ? refusal(503, "no_leader") : null;
        })) {
            Time.until(codeq.schedules().keepDeclared("shop", named("x", "y"))::isAccepted);
            assertEquals(List.of("x", "y", "x"), names);
        }
    }
}

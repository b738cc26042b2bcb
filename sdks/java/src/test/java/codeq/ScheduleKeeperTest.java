package codeq;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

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
}

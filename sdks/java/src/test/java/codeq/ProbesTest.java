package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Simultaneous calls share their probes, but not their time limits and interruptions. */
@Timeout(120)
class ProbesTest {
    /** Probes of this attempt outlast a test. */
    private static final int TRIES = 10;

    private final List<Thread> callers = new ArrayList<>();
    private final AtomicInteger refused = new AtomicInteger();
    private final CountDownLatch thawed = new CountDownLatch(1);
    private volatile boolean isRestarted;
    private final Probes probes = new Probes(request -> {
        if (request.endpoint().equals("frozen")) {
            thawed.await();
        } else if (!isRestarted) {
            refused.incrementAndGet();
            throw new IOException("refused");
        }
        return new Transport.Response(200, "", false);
    }, new Cluster(List.of("killed", "frozen")));

    private Future<Integer> call() {
        var choice = new FutureTask<>(() -> probes.choose(0, TRIES, Client.FOREVER));
        var caller = Worker.daemon(choice, "caller");
        callers.add(caller);
        caller.start();
        return choice;
    }

    private void untilAllWait() throws InterruptedException {
        Time.until(() -> refused.get() > 0);
        for (var caller : callers) {
            Time.until(() -> caller.getState() == Thread.State.TIMED_WAITING);
        }
    }

    @AfterEach
    void endCalls() {
        callers.forEach(Thread::interrupt);
    }

    @Test
    void startsOneRaceASecondForManyCalls() throws Exception {
        long begun = System.nanoTime();
        var calls = Stream.generate(this::call).limit(100).toList();
        untilAllWait();
        thawed.countDown();
        for (var call : calls) {
            assertEquals(1, call.get());
        }
        long seconds = Duration.ofNanos(System.nanoTime() - begun).toSeconds();
        assertTrue(refused.get() <= seconds + 2, refused + " races in " + seconds + " s");
    }

    @Test
    void outlastsTheInterruptionOfTheCallThatRaces() throws Exception {
        var first = call();
        untilAllWait();
        var second = call();
        untilAllWait();
        first.cancel(true);
        callers.get(0).join();
        thawed.countDown();
        assertEquals(1, second.get());
    }

    @Test
    void keepsTheTimeLimitOfACallThatWaits() throws Exception {
        call();
        untilAllWait();
        var failure = assertThrows(CodeqException.class, () -> probes.choose(0, TRIES, 1_000_000));
        assertEquals(List.of(CodeqException.UNAVAILABLE, true), List.of(failure.code(), failure.isDefinite()));
    }

    @Test
    void findsARestartedNodeWhileAnEarlierRaceHangs() throws Exception {
        call();
        untilAllWait();
        isRestarted = true;
        assertEquals(0, call().get());
    }
}

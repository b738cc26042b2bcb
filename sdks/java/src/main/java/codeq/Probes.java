package codeq;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Finds an endpoint that answers, so that a hung node does not use up the time of a call. Each probe needs a thread, so
 * simultaneous calls take turns: one races the endpoints, and the others wait for its result.
 */
final class Probes {
    private static final long TRUST = Duration.ofSeconds(5).toNanos();
    private static final long HEAD_START = Duration.ofMillis(250).toNanos();
    /** The time for the probes of a call's first attempt. It doubles with each further attempt. */
    private static final long FIRST_TIME = Duration.ofSeconds(3).toNanos();
    /** After this time, another call may start a race too, because a failed endpoint may be back. */
    private static final long TURN = Duration.ofSeconds(1).toNanos();
    private static final int FAILED = -1;

    private final Transport transport;
    private final Cluster cluster;
    /** The latest answer that this client has received, or null after an attempt without one. */
    private volatile Answer latest;
    /** Completes at the end of the latest turn, with the result of a race or with {@link #FAILED}. */
    private final AtomicReference<CompletableFuture<Integer>> turn =
            new AtomicReference<>(CompletableFuture.completedFuture(FAILED));

    private record Answer(int place, long at) {}

    Probes(Transport transport, Cluster cluster) {
        this.transport = transport;
        this.cluster = cluster;
    }

    void answered(int place) {
        latest = new Answer(place, System.nanoTime());
    }

    void unanswered() {
        latest = null;
    }

    /**
     * Returns the index of the endpoint for an attempt, within {@code longest} nanoseconds. If all probes fail, that is
     * the preferred one, and the request shows the reason.
     *
     * @throws CodeqException if the time is over, or the thread is interrupted
     */
    int choose(int preferred, int tries, long longest) {
        if (isTrusted(preferred)) {
            return preferred;
        }
        try {
            return raceOrWait(System.nanoTime() + Math.min(longest, FIRST_TIME << Math.min(tries - 1, 10)));
        } catch (TimeoutException | ExecutionException late) {
            var text = "no server answers in time: " + String.join(", ", cluster.endpoints());
            throw new CodeqException(CodeqException.UNAVAILABLE, text, true, null);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
            throw CodeqException.interrupted();
        } catch (OutOfMemoryError noThread) {
            return preferred;
        }
    }

    private boolean isTrusted(int place) {
        var known = latest;
        return cluster.endpoints().size() == 1
                || known != null && known.place() == place && System.nanoTime() - known.at() < TRUST;
    }

    private int raceOrWait(long end) throws InterruptedException, ExecutionException, TimeoutException {
        var own = new CompletableFuture<Integer>();
        try {
            while (true) {
                int place = cluster.preferred().get();
                if (isTrusted(place)) {
                    return place;
                }
                var current = turn.updateAndGet(last -> last.isDone() ? own : last);
                if (current == own) {
                    own.completeOnTimeout(FAILED, TURN, TimeUnit.NANOSECONDS);
                    place = race(place, end);
                    // The others may wait for a later turn by now.
                    turn.get().complete(place);
                } else {
                    place = current.get(end - System.nanoTime(), TimeUnit.NANOSECONDS);
                }
                if (place != FAILED) {
                    return place;
                }
            }
        } finally {
            own.complete(FAILED);
        }
    }

    private int race(int preferred, long end) throws InterruptedException, TimeoutException {
        long longest = end - System.nanoTime();
        int count = cluster.endpoints().size();
        var results = new LinkedBlockingQueue<Integer>();
        var threads = new ArrayList<Thread>();
        // The first endpoint with a 5xx. A proxy may lack only the route of the probe.
        var fallback = new AtomicInteger(FAILED);
        try {
            for (int failures = 0; failures < count; ) {
                if (threads.size() < count) {
                    int place = (preferred + threads.size()) % count;
                    var thread = Worker.daemon(() -> results.add(probe(place, longest, fallback)), "codeq-probe");
                    threads.add(thread);
                    thread.start();
                }
                var result = results.poll(Math.min(end - System.nanoTime(), HEAD_START), TimeUnit.NANOSECONDS);
                if (result == null) {
                    // All kept connections may be silent, as after the failover of a gateway.
                    transport.closeIdle();
                } else if (result == FAILED) {
                    failures++;
                } else {
                    return prefer(result);
                }
                if (fallback.get() != FAILED && (failures == count || result == null && threads.size() == count)) {
                    return prefer(fallback.get());
                }
                if (System.nanoTime() - end >= 0) {
                    throw new TimeoutException();
                }
            }
            return preferred;
        } finally {
            threads.forEach(Thread::interrupt);
        }
    }

    private int prefer(int place) {
        cluster.preferred().set(place);
        answered(place);
        return place;
    }

    private int probe(int place, long longest, AtomicInteger fallback) {
        try {
            var endpoint = cluster.endpoints().get(place);
            var answer = transport.send(new Transport.Request("GET", endpoint, "/healthz", null, "", longest, false));
            if (answer.status() >= 500) {
                fallback.compareAndSet(FAILED, place);
                return FAILED;
            }
            return place;
        } catch (IOException | InterruptedException failure) {
            return FAILED;
        }
    }
}

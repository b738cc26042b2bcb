package codeq;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Finds an endpoint that answers, so that a hung node does not use up the time of a call. */
final class Probes {
    private static final long TRUST = Duration.ofSeconds(5).toNanos();
    private static final long HEAD_START = Duration.ofMillis(250).toNanos();
    /** The time for the probes of a call's first attempt. It doubles with each further attempt. */
    private static final long FIRST_TIME = Duration.ofSeconds(3).toNanos();
    private static final int FAILED = -1;

    private final Transport transport;
    private final Cluster cluster;
    /** The latest answer that this client has received, or null after an attempt without one. */
    private volatile Answer latest;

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
     * {@code preferred}, and the request shows the reason.
     *
     * @throws CodeqException if the time is over, or the thread is interrupted
     */
    int choose(int preferred, int tries, long longest) {
        var known = latest;
        if (cluster.endpoints().size() == 1
                || known != null && known.place() == preferred && System.nanoTime() - known.at() < TRUST) {
            return preferred;
        }
        try {
            return race(preferred, Math.min(longest, FIRST_TIME << Math.min(tries - 1, 10)));
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
            throw CodeqException.interrupted();
        } catch (OutOfMemoryError noThread) {
            return preferred;
        }
    }

    private int race(int preferred, long longest) throws InterruptedException {
        long end = System.nanoTime() + longest;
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
                    var text = "no server answers in time: " + String.join(", ", cluster.endpoints());
                    throw new CodeqException(CodeqException.UNAVAILABLE, text, true, null);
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

package codeq;

import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** What a worker does when the server has no capacity for a request of a leased task. Times are in nanoseconds. */
final class Capacity {
    /** The time until workers can claim a task that was released for a lack of capacity. */
    static final Duration RELEASE_DELAY = Duration.ofSeconds(5);
    /** The time for which a handler waits. It is short because the slot could run tasks that free capacity. */
    private static final long LONGEST_WAIT = TimeUnit.SECONDS.toNanos(10);
    /** The end of a lease, at most a quarter of it, in which the worker no longer waits. */
    private static final long RELEASE_TIME = TimeUnit.SECONDS.toNanos(3);
    /** The number of causes that are searched for a refusal. It also ends a cycle of causes. */
    private static final int CAUSES = 20;

    private Capacity() {}

    /** Sends a request for the saved state or the children of a task. Waits for capacity for a short time. */
    static <T> T send(Job job, Call call, Class<T> type) {
        var codeq = job.task().codeq;
        long end = System.nanoTime() + Math.min(codeq.retryFor(), LONGEST_WAIT);
        call.endsWithoutCapacity = true;
        boolean isMaybeDone = false;
        for (int tries = 1; ; tries++) {
            try {
                return codeq.send(call, type);
            } catch (CodeqException refusal) {
                if (!refusal.lacksCapacity()) {
                    throw refusal;
                }
                isMaybeDone |= refusal.isMaybeDone;
                long pause = pause(refusal, tries);
                if (System.nanoTime() + pause - end >= 0 || !sleep(job, pause)) {
                    refusal.releasesTask = true;
                    throw isMaybeDone ? refusal.indefinite() : refusal;
                }
            }
        }
    }

    /** Returns the pause after a number of refusals. */
    static long pause(CodeqException refusal, int tries) {
        return Math.max(TimeUnit.MILLISECONDS.toNanos(refusal.retryAfterMs), Client.pause(tries));
    }

    /**
     * Returns false early if the thread is interrupted or the lease is about to end. The worker extends a lease long
     * before that, unless the attempt reaches the time limit of its task or its queue.
     */
    static boolean sleep(Job job, long length) {
        long margin = Math.min(TimeUnit.MILLISECONDS.toNanos(job.task().data.leaseMs()) / 4, RELEASE_TIME);
        long end = System.nanoTime() + length;
        for (long now = System.nanoTime(); now - end < 0; now = System.nanoTime()) {
            long left = job.leaseEnd - margin - now;
            if (left <= 0 || !Client.sleep(Math.min(left, end - now))) {
                return false;
            }
        }
        return true;
    }

    /** Returns the exception with which {@link #send} has given up, if it is {@code failure} or one of its causes, or else null. */
    static CodeqException refusalIn(Throwable failure) {
        try {
            var cause = failure;
            for (int count = 0; cause != null && count < CAUSES; count++, cause = cause.getCause()) {
                if (cause instanceof CodeqException refusal && refusal.releasesTask) {
                    return refusal;
                }
            }
            return null;
        } catch (RuntimeException | Error broken) {
            return null;
        }
    }
}

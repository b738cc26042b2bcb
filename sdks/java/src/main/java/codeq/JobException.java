package codeq;

import java.time.Duration;

/**
 * Thrown by a handler to choose what happens to the task. After any other exception, the server repeats the task after the backoff of its
 * settings while attempts are left.
 */
public final class JobException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** What the server does with the task. */
    enum Kind { FAIL, RETRY, RELEASE }

    final Kind kind;
    /** The delay before the next attempt, or null for the backoff of the server. For a released task, the time until it is ready. */
    final Duration delay;

    private JobException(Kind kind, Duration delay, String message, Throwable cause) {
        super(message, cause);
        this.kind = kind;
        this.delay = delay;
    }

    /** Returns whether this exception returns the task to its queue, which is no failure. */
    public boolean isRelease() {
        return kind == Kind.RELEASE;
    }

    /** Fails the task without a retry. */
    public static JobException fail(String message) {
        return fail(message, null);
    }

    /** Fails the task without a retry. */
    public static JobException fail(String message, Throwable cause) {
        return new JobException(Kind.FAIL, null, message, cause);
    }

    /** Repeats the task after the backoff of the server's settings, while attempts are left. */
    public static JobException retry(String message) {
        return new JobException(Kind.RETRY, null, message, null);
    }

    /** Repeats the task after a delay, while attempts are left. */
    public static JobException retry(Duration delay, String message) {
        return new JobException(Kind.RETRY, delay == null || delay.isNegative() ? Duration.ZERO : delay, message, null);
    }

    /** Returns the task to its queue. The attempt does not count. */
    public static JobException release() {
        return release(Duration.ZERO);
    }

    /** Returns the task to its queue for later: workers can claim it after a delay. The attempt does not count. */
    public static JobException release(Duration delay) {
        var length = delay == null || delay.isNegative() ? Duration.ZERO : delay;
        return new JobException(Kind.RELEASE, length, "the handler released the task", null);
    }
}

package codeq;

import java.time.Duration;

/**
 * An attempt that has ended; see {@link Worker.Builder#onAttempt}.
 *
 * @param task the task as it was claimed
 * @param outcome what became of the attempt
 * @param error what the handler threw, or why the server did not accept the outcome, or null
 * @param duration the time for which the handler ran
 */
public record JobAttempt(Task task, Outcome outcome, Throwable error, Duration duration) {
    /** What became of an attempt. */
    public enum Outcome {
        /** The task has its result. */
        COMPLETED,
        /** The attempt failed, and another one follows. */
        RETRIED,
        /** The task failed without a retry. */
        FAILED,
        /** The last attempt failed. */
        DEAD,
        /** The task is cancelled. */
        CANCELLED,
        /** The task is in its queue again, and the attempt does not count. */
        RELEASED,
        /** No server accepted the outcome. */
        LOST
    }
}

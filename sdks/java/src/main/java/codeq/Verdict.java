package codeq;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeoutException;

/**
 * What a handler has decided about its task.
 *
 * @param outcome the report for the server, or null if the task returns to its queue
 * @param delay the time until workers can claim a returned task
 * @param error the reason for a failure, the lack of capacity for which the task returns, or null
 */
record Verdict(Reports.Outcome outcome, Duration delay, Throwable error) {
    static final Verdict RELEASE = new Verdict(null, Duration.ZERO, null);

    static final String WORKER_STOPS = "the worker is stopping";
    private static final String TIME_IS_OVER = "the time for the attempt is over";
    /** The largest result that a server can be configured to accept. */
    private static final int RESULT_BYTES = 3 << 20;
    /** Shorter than any error text that a server refuses. */
    private static final int ERROR_LENGTH = 16 << 10;
    /** The number of causes in an error text. It also ends a cycle of causes. */
    private static final int CAUSES = 5;
    /** The default of the server's {@code queue.maxDelay}. The refusal of a longer delay would replace the handler's error. */
    private static final Duration LONGEST_DELAY = Duration.ofDays(3650);

    static Verdict returned(Job job, Object value) {
        var task = job.task();
        String text;
        try {
            text = task.codeq.write(value).text();
        } catch (Exception failure) {
            return failed(task, "cannot write the result as JSON: " + failure.getMessage(), false, null, failure, Cause.of(failure));
        }
        // The server stores JSON objects.
        var object = text.equals("null") ? "{}" : text.startsWith("{") ? text : "{\"value\":" + text + "}";
        if (object.length() > RESULT_BYTES) {
            // Servers refuse a request of this size before they read it.
            var size = "the result has " + object.length() + " characters, the limit is " + RESULT_BYTES + " bytes";
            var error = new CodeqException("result_too_large", size, true, null);
            return failed(task, "result_too_large: " + size, false, null, error, Cause.NONE);
        }
        var outcome = new Reports.Outcome(task, "COMPLETED", new Json.Raw(object), null, Cause.NONE, false, null, job.artifacts());
        return new Verdict(outcome, null, null);
    }

    /** {@code countsInterrupted} is the option {@link Worker.Builder#countInterrupted}. */
    static Verdict thrown(Job job, Throwable failure, boolean countsInterrupted) {
        boolean isDecided = failure instanceof JobException choice && choice.kind != JobException.Kind.RETRY;
        var refusal = isDecided ? null : Capacity.refusalIn(failure);
        if (refusal != null) {
            return new Verdict(null, Capacity.RELEASE_DELAY, refusal);
        } else if (failure instanceof JobException choice) {
            if (choice.delay != null && choice.delay.compareTo(LONGEST_DELAY) > 0) {
                var reason = "invalid delay " + choice.delay + ", the maximum is " + LONGEST_DELAY.toDays() + " days: ";
                return failed(job.task(), reason + describe(choice), true, null, choice, Cause.of(choice));
            }
            return choice.kind == JobException.Kind.RELEASE
                    ? new Verdict(null, choice.delay, null)
                    : failed(job.task(), describe(choice), choice.kind == JobException.Kind.RETRY, choice.delay, choice, Cause.of(choice));
        } else if (job.cancelReason() == Job.CancelReason.WORKER_STOPPING) {
            return countsInterrupted
                    ? failed(job.task(), WORKER_STOPS + ": " + describe(failure), true, null, failure, Cause.of(failure)) : RELEASE;
        }
        return failed(job.task(), (job.isTimedOut() ? TIME_IS_OVER + ": " : "") + describe(failure), true, null, failure, Cause.of(failure));
    }

    /** Fails the attempt of a handler that has not returned, with the place where it is. */
    static Verdict unfinished(Job job, String reason) {
        var place = job.where(reason);
        return failed(job.task(), reason, true, null, place, Cause.at(place));
    }

    /** Fails the attempt of a handler that has not returned within its time limit, with the place where it is. */
    static Verdict timedOut(Job job) {
        var timeout = new TimeoutException(TIME_IS_OVER + "; the handler has not returned");
        timeout.setStackTrace(job.where(null).getStackTrace());
        return failed(job.task(), timeout.getMessage(), true, null, timeout, Cause.of(timeout));
    }

    static Verdict failed(Task task, String reason, boolean isRetryable, Duration delay, Throwable error, Cause cause) {
        // The server refuses a blank text, and JSON has no half surrogate pairs.
        var text = reason.isBlank() ? "no reason given" : reason.substring(0, Math.min(reason.length(), ERROR_LENGTH));
        text = new String(text.getBytes(StandardCharsets.UTF_8), StandardCharsets.UTF_8);
        var outcome = new Reports.Outcome(task, "FAILED", null, text, cause, isRetryable, NewTask.seconds(delay), List.of());
        return new Verdict(outcome, null, error);
    }

    /** Returns the text of an exception, with the causes that it does not mention. */
    private static String describe(Throwable failure) {
        try {
            var first = failure instanceof JobException ? failure.getMessage() : failure.toString();
            var text = new StringBuilder(first == null ? "" : first);
            var cause = failure.getCause();
            for (int count = 0; cause != null && count < CAUSES; count++, cause = cause.getCause()) {
                if (cause.getMessage() == null || text.indexOf(cause.getMessage()) < 0) {
                    text.append(text.isEmpty() ? "" : "; caused by ").append(cause);
                }
            }
            return text.toString();
        } catch (RuntimeException | Error broken) {
            return failure.getClass().getName();
        }
    }
}

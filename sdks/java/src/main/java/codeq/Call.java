package codeq;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;

/** One request with its retry policy. Times are in nanoseconds. */
final class Call {
    static final String TASKS = "/v1/codeq/tasks";
    /** The server's default limit of items in a request. */
    static final int ITEMS = 100;
    /** A quarter of the server's default limit for a request body. */
    static final int BYTES = 4 << 20;
    /** Longer than a server takes to report an unknown outcome. */
    private static final long ANSWER = Duration.ofSeconds(15).toNanos();

    final String method;
    final String path;
    final Object body;
    /** Whether the call may be repeated after a lost answer. */
    boolean isRepeatable = true;
    /** Whether the caller logs outages itself, as a worker does. */
    boolean isQuiet;
    boolean keepAnswer;
    /** The time for which the server may hold the request, in addition to {@link #timeout}. */
    long wait;
    /** The time for each answer. */
    long timeout = ANSWER;
    /** The time for all attempts. A negative value uses the limit of the client. */
    long retryFor = -1;

    Call(String method, String path, Object body) {
        this.method = method;
        this.path = path;
        this.body = body;
    }

    static Call get(String path) {
        return new Call("GET", path, null);
    }

    static Call post(String path, Object body) {
        // With redirect=false, a node forwards the request instead of redirecting the client.
        return new Call("POST", path + "?redirect=false", body);
    }

    static String task(String id, String action) {
        if (id == null || id.isEmpty()) {
            throw CodeqException.invalid("the id of the task is empty");
        }
        return TASKS + "/" + URLEncoder.encode(id, StandardCharsets.UTF_8).replace("+", "%20") + action;
    }

    /** Sets the time for retries of a call of a worker. */
    Call retryFor(long longest) {
        isQuiet = true;
        retryFor = Math.max(longest, 0);
        return this;
    }

    /** Limits the time for the call. A server that does not answer leaves time to ask another one. */
    Call within(long longest) {
        timeout = Math.min(Math.max(longest, Duration.ofMillis(100).toNanos()), ANSWER);
        return retryFor(longest);
    }
}

package codeq;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;

/** One request with its retry policy. Times are in nanoseconds. */
final class Call {
    static final String TASKS = "/v1/codeq/tasks";
    /** The server's default limit of items in a request. */
    static final int ITEMS = 100;
    /** A quarter of the server's default limit for a request body. */
    static final int BYTES = 4 << 20;
    /**
     * Makes a search include all earlier changes. By default, a node can omit those of the last moment. It can wait for
     * that time before it answers, so only the first page of a list asks for this.
     */
    static final Map<String, List<String>> CURRENT = Map.of("consistency", List.of("linearizable"), "wait", List.of("10s"));
    /** Longer than a server takes to report an unknown outcome. */
    private static final long ANSWER = Duration.ofSeconds(15).toNanos();

    final String method;
    String path;
    final Object body;
    final Map<String, String> headers = new HashMap<>();
    /** Whether the call may be repeated after a lost answer. */
    boolean isRepeatable = true;
    /** Whether the caller logs outages itself, and outlasts faults that would end the call of a producer. */
    boolean isOfWorker;
    /** Whether the caller repeats the call if the server lacks capacity. */
    boolean endsWithoutCapacity;
    /** Whether the call creates one task, and its next attempt may share a request with those of other calls. */
    boolean isShareable;
    /** Whether the answer is a file. */
    boolean isBinary;
    /** Whether the client should start no further attempt. */
    BooleanSupplier isGivenUp = () -> false;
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
        return write("POST", path, body);
    }

    static Call write(String method, String path, Object body) {
        // With redirect=false, a node forwards the request instead of redirecting the client.
        return new Call(method, path + "?redirect=false", body);
    }

    static String task(String id, String action) {
        return TASKS + segment(id) + action;
    }

    /** Returns a name as a part of a path, with its slash. */
    static String segment(String name) {
        if (name == null || name.isEmpty()) {
            throw CodeqException.invalid("the id or name is empty");
        }
        return "/" + encode(name);
    }

    private static String encode(Object value) {
        return URLEncoder.encode(value.toString(), StandardCharsets.UTF_8).replace("+", "%20");
    }

    /** Adds parameters. A list stands for a repeated one. */
    Call query(Map<String, ?> parameters) {
        parameters.forEach((name, values) -> {
            for (var value : values instanceof List<?> list ? list : List.of(values)) {
                path += (path.contains("?") ? "&" : "?") + name + "=" + encode(value);
            }
        });
        return this;
    }

    /** Sets a header, unless the value is null. */
    Call header(String name, String value) {
        if (value != null && value.chars().anyMatch(letter -> letter < ' ' || letter > '~')) {
            throw CodeqException.invalid("the value of " + name + " contains a control character or a letter outside ASCII");
        }
        headers.compute(name, (same, old) -> value);
        return this;
    }

    /** Asks for an answer without the payloads and results of the request. */
    Call minimal() {
        headers.put("Prefer", "return=minimal");
        return this;
    }

    /** Keeps the client from repeating the call after a lost answer. */
    Call once() {
        isRepeatable = false;
        return this;
    }

    /** Makes this the call of a worker, with its own time for retries. */
    Call ofWorker(long longest) {
        isOfWorker = true;
        retryFor = Math.max(longest, 0);
        return this;
    }

    /** Limits the time for the call. A server that does not answer leaves time to ask another one. */
    Call within(long longest) {
        timeout = Math.min(Math.max(longest, Duration.ofMillis(100).toNanos()), ANSWER);
        return ofWorker(longest);
    }
}

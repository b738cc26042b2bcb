package codeq;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;

/** Carries requests to servers. */
interface Transport {
    String LATE = "the server did not answer in time";

    /**
     * Sends a request and waits for the answer.
     *
     * @throws NotSentException if the request certainly did not reach the server
     * @throws IOException if no answer arrived in time; the server may have processed the request
     * @throws InterruptedException if the thread was interrupted; the server may have processed the request
     */
    Response send(Request request) throws IOException, InterruptedException;

    /** Like {@link #send}, for a request that creates one task. The task may travel in one request with others. */
    default Response sendShared(Request request) throws IOException, InterruptedException {
        return send(request);
    }

    /**
     * Like {@link #send}, but passes the lines of an accepted request's answer to {@code receive}. The time limit
     * applies to each.
     */
    default Response stream(Request request, Consumer<String> receive) throws IOException, InterruptedException {
        return send(request);
    }

    /** Closes the connections that carry no request, if the transport owns them. */
    default void closeIdle() {}

    /** Frees what the transport owns. Requests still work, but keep no connection. */
    default void close() {}

    /** Returns whether an interrupted thread still gets an answer that the server has sent. */
    default boolean deliversEveryAnswer() {
        return false;
    }

    /**
     * A request.
     *
     * @param body JSON text, or null
     * @param isBinary whether each character of the answer stands for one byte
     */
    record Request(
            String method, String endpoint, String path, String body, String token, long timeoutNanos, boolean isBinary,
            Map<String, String> headers) {
        Request(String method, String endpoint, String path, String body, String token, long timeoutNanos, boolean isBinary) {
            this(method, endpoint, path, body, token, timeoutNanos, isBinary, Map.of());
        }

        /** Returns this request with another time limit. */
        Request within(long nanos) {
            return new Request(method, endpoint, path, body, token, nanos, isBinary, headers);
        }

        /** Returns the headers of the call with those of every request. */
        Map<String, String> allHeaders() {
            var all = new HashMap<String, String>();
            // A server that is set up for codeQ's clients sends payloads as JSON text to the others.
            all.put("Codeq-Payload", "json");
            all.put("User-Agent", Identity.AGENT);
            if (body != null) {
                all.put("Content-Type", "application/json");
            }
            if (!token.isEmpty()) {
                all.put("Authorization", "Bearer " + token);
            }
            all.putAll(headers);
            return all;
        }
    }

    record Response(int status, String body, boolean isReplayed) {}

    /** The request did not reach the server. */
    final class NotSentException extends IOException {
        private static final long serialVersionUID = 1;

        NotSentException(String message, Throwable cause) {
            super(message, cause);
        }
    }
}

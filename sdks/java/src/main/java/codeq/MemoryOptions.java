package codeq;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Warns once of each option that a {@link MemoryServer} ignores. */
final class MemoryOptions {
    /** The members of requests that have an effect, and those that each worker sends. */
    private static final Set<String> HONOURED = Set.of(
            "command", "payload", "priority", "maxAttempts", "idempotencyKey", "idempotencyMode", "sessionKey", "labels",
            "attemptTimeoutSeconds", "name", "dependsOn", "dependsOnAll", "ifFailed", "open", "seal", "key",
            "commands", "count", "leaseSeconds", "waitSeconds", "order", "instance", "taskId", "leaseToken",
            "extendSeconds", "progress", "progressText", "state", "text", "offset", "reason", "force",
            "status", "result", "error", "errorType", "errorStack", "retryable", "occurrence");
    /** The members that contain further options. */
    private static final Set<String> NESTED =
            Set.of("tasks", "results", "heartbeats", "batch", "callbacks", "ended", "succeeded", "died");
    private static final JsonType<Map<String, Json.Raw>> MEMBERS = new JsonType<>() {};

    private final Set<String> warned = new HashSet<>();

    /** Examines the body of a request, or a part of it. */
    void check(String json) {
        if (json.startsWith("[")) {
            List.of(StandardJson.INSTANCE.read(json, Json.Raw[].class)).forEach(item -> check(item.text()));
        } else if (json.startsWith("{")) {
            var members = (Map<?, ?>) StandardJson.INSTANCE.readGeneric(json, MEMBERS.type);
            if (members.containsKey("command") && members.containsKey("key")) {
                ignore("the key of a child");
            }
            members.forEach((name, value) -> {
                boolean isNoDelay = name.equals("delaySeconds") && String.valueOf(value).equals("0.0");
                if (NESTED.contains(name)) {
                    check(String.valueOf(value));
                } else if (!HONOURED.contains(name) && !isNoDelay) {
                    ignore("the option " + name);
                }
            });
        }
    }

    void ignore(String what) {
        if (warned.add(what)) {
            Worker.LOG.log(Level.WARNING, "the server in memory ignores " + what + "; use TestServer to test that");
        }
    }
}

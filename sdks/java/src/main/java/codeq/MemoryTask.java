package codeq;

import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** A task of a {@link MemoryServer}. */
final class MemoryTask {
    private static final int MAX_ATTEMPTS = 5;

    /** A new task in the format of the API. {@link MemoryOptions} lists the members that have an effect. */
    record Body(
            String command, Json.Raw payload, int priority, int maxAttempts, String idempotencyKey, String idempotencyMode,
            Map<String, String> labels, Double attemptTimeoutSeconds, String orderingKey, String fairnessKey, String webhook,
            double delaySeconds, Instant runAt, Double expiresInSeconds, Instant expiresAt, Backoff retry, String sessionKey) {
        boolean isDebounced() {
            return NewTask.DEBOUNCE.equals(idempotencyMode);
        }
    }

    record Backoff(String policy, double baseSeconds, double maxSeconds) {}

    final Body body;
    private final Map<String, String> headers;
    private final Instant createdAt = Instant.now();
    String id;
    String key;
    TaskState state = TaskState.READY;
    int attempts;
    String leaseToken;
    long leaseMs;
    boolean isCancelRequested;
    String error;
    String lastError;
    Cause cause = Cause.NONE;
    Integer progress;
    String progressText;
    Json.Raw result;
    String batchId;
    boolean isCallback;
    /** The previous debounced task with the same key, or null. */
    MemoryTask follows;
    List<Map<String, Object>> dependsOn;
    /** One for each claim. */
    final List<MemoryLog> logs = new ArrayList<>();
    private Map<String, Json.Raw> savedState;
    private Instant finishedAt;

    MemoryTask(Body body, Map<String, String> headers) {
        this.body = body;
        this.headers = headers;
    }

    Map<String, Object> answer() {
        return Wire.object(
                "id", id, "command", body.command(), "payload", body.payload(), "priority", body.priority(), "state", state,
                "attempts", attempts, "maxAttempts", maxAttempts(), "idempotencyKey", key, "leaseToken", leaseToken,
                "leaseMs", leaseMs, "cancelRequested", isCancelRequested, "error", error, "lastError", lastError,
                "errorType", cause.type(), "errorStack", cause.stack(),
                "createdAt", createdAt, "finishedAt", finishedAt, "labels", body.labels(), "progress", progress,
                "progressText", progressText, "attemptTimeoutSeconds", body.attemptTimeoutSeconds(),
                "traceParent", headers.get("traceparent"), "traceState", headers.get("tracestate"),
                "batchId", batchId, "dependsOn", dependsOn, "savedState", savedState, "hasLogs", !writtenLogs().isEmpty());
    }

    List<Task.Log> writtenLogs() {
        return logs.stream().filter(log -> !log.isEmpty()).map(MemoryLog::answer).toList();
    }

    Map<String, Object> withResult() {
        return Map.of("task", answer(), "result", Wire.object("status", state, "result", result, "error", error));
    }

    /** Returns whether the task waits for an earlier debounced task with its key. */
    boolean isHeldBack() {
        while (follows != null && follows.state.hasEnded()) {
            follows = follows.follows;
        }
        return follows != null;
    }

    int maxAttempts() {
        return body.maxAttempts() == 0 ? MAX_ATTEMPTS : body.maxAttempts();
    }

    void end(TaskState state) {
        this.state = state;
        finishedAt = Instant.now();
        if (state == TaskState.COMPLETED) {
            savedState = null;
        }
    }

    MemoryReply save(Map<String, Json.Raw> values) {
        var merged = new HashMap<>(savedState == null ? Map.of() : savedState);
        merged.putAll(values);
        int bytes = merged.entrySet().stream()
                .mapToInt(entry -> (entry.getKey() + entry.getValue().text()).getBytes(StandardCharsets.UTF_8).length).sum();
        if (bytes > SavedState.BYTES) {
            var text = "the saved state would have " + bytes + " bytes, the limit is " + SavedState.BYTES;
            return MemoryReply.refuse(413, CodeqException.STATE_TOO_LARGE, text);
        }
        savedState = merged;
        return new MemoryReply(200, Map.of("ok", true));
    }
}

package codeq;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The parts of the server's answers that the SDK reads. The names of the components are those of the API. */
final class Wire {
    private Wire() {}

    record Tasks(List<TaskData> tasks, List<ServerWarning> warnings) {}

    record TaskData(
            String id, String command, String state, Json.Raw payload, int priority, int attempts, int maxAttempts, String error,
            String lastError, String idempotencyKey, String workerId, boolean cancelRequested, Instant createdAt, Instant runAt,
            Instant finishedAt, Instant expiresAt, Map<String, String> labels, int progress, String progressText, String leaseToken,
            long leaseMs, String orderingKey, String fairnessKey, String webhook, double attemptTimeoutSeconds, String batchId,
            List<DependencyData> dependsOn, String scheduleId, Instant scheduledFor, String traceParent, String traceState,
            Json.Raw result, List<ServerWarning> warnings, String errorType, String errorStack, Map<String, Json.Raw> savedState,
            boolean savedStateOmitted, String instance, boolean hasLogs, boolean redacted, String parentTaskId, Task.Waiting waiting) {}

    record DependencyData(
            String name, String state, String taskId, Json.Raw result, boolean resultOmitted, String error, boolean skipped,
            String childBatchId) {}

    record BatchResultData(
            int number, String name, String state, String taskId, String childBatchId, Json.Raw result, boolean resultOmitted,
            boolean noResult, String error, boolean skipped, String command, Integer parent) {}

    record History(List<Task.Change> entries) {}

    record Ended(TaskData task, Result result) {}

    record Result(String status, Json.Raw result, String error, List<Task.Artifact> artifacts) {}

    record Items(List<Item> results, List<ServerWarning> warnings) {}

    /** An item of a batch, or the body of an error response. */
    record Item(
            String code, String detail, String error, boolean definite, String field, String taskId, String requestId, int status,
            long retryAfterMs, TaskData task, boolean replayed, Result result, boolean ok, long leaseMs, boolean cancelRequested) {

        Item(String code, String detail, boolean isDefinite) {
            this(code, detail, null, isDefinite, null, null, null, 0, 0, null, false, null, false, 0, false);
        }

        String text() {
            return detail != null && !detail.isEmpty() ? detail : error;
        }

        CodeqException failure() {
            return new CodeqException(this, status, null);
        }
    }

    /** Returns the warnings of a request that are about one of its tasks, or about all. {@code warnings} may be null. */
    static List<ServerWarning> warningsOf(List<ServerWarning> warnings, int place) {
        if (warnings == null) {
            return List.of();
        }
        var prefix = "tasks[" + place + "].";
        return warnings.stream()
                .filter(warning -> warning.field().startsWith(prefix) || !warning.field().startsWith("tasks["))
                .map(warning -> warning.field().startsWith(prefix)
                        ? new ServerWarning(warning.field().substring(prefix.length()), warning.detail()) : warning)
                .toList();
    }

    /** Returns an empty list for one that the server has left out. */
    static <T> List<T> list(List<T> items) {
        return items == null ? List.of() : List.copyOf(items);
    }

    /** Returns a JSON object of names and values. Leaves out values that are null. */
    static Map<String, Object> object(Object... members) {
        var object = new LinkedHashMap<String, Object>();
        for (int place = 0; place < members.length; place += 2) {
            if (members[place + 1] != null) {
                object.put((String) members[place], members[place + 1]);
            }
        }
        return object;
    }
}

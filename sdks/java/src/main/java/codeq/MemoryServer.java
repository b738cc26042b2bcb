package codeq;

import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A queue server in memory, for tests. It answers the requests of the SDK as a server does, with two differences: tasks are ready at once,
 * whatever their delay or backoff, and leases do not expire.
 */
final class MemoryServer implements Transport {
    private static final int PAYLOAD_BYTES = 1 << 20;
    private static final int MAX_ATTEMPTS = 5;
    private static final Pattern QUEUE = Pattern.compile("[A-Za-z0-9._:-]{1,128}");
    private static final Pattern PATH = Pattern.compile(Pattern.quote(Call.TASKS) + "/([^/?]+)(/\\w+)?(\\?.*)?");
    private static final Pattern WAIT = Pattern.compile(".*waitSeconds=([0-9.]+)");

    /** In the order of their creation. */
    private final Map<String, StoredTask> tasks = new LinkedHashMap<>();
    private final Map<String, StoredTask> bound = new HashMap<>();
    private final MemoryKeys keys = new MemoryKeys();
    /** The tasks that workers can claim, by priority and then in the order in which they became ready. */
    private final List<StoredTask> ready = new ArrayList<>();
    /** The queues from which a worker has claimed tasks. */
    private final Set<String> worked = new HashSet<>();

    private static final class StoredTask {
        String id;
        NewTaskBody body;
        String key;
        Map<String, String> headers;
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
        Instant createdAt = Instant.now();
        Instant finishedAt;

        Map<String, Object> answer() {
            return Wire.object(
                    "id", id, "command", body.command(), "payload", body.payload(), "priority", body.priority(), "state", state,
                    "attempts", attempts, "maxAttempts", maxAttempts(), "idempotencyKey", key, "leaseToken", leaseToken,
                    "leaseMs", leaseMs, "cancelRequested", isCancelRequested, "error", error, "lastError", lastError,
                    "errorType", cause.type(), "errorStack", cause.stack(),
                    "createdAt", createdAt, "finishedAt", finishedAt, "labels", body.labels(), "progress", progress,
                    "progressText", progressText, "attemptTimeoutSeconds", body.attemptTimeoutSeconds(),
                    "traceParent", headers.get("traceparent"), "traceState", headers.get("tracestate"));
        }

        Map<String, Object> withResult() {
            return Map.of("task", answer(), "result", Wire.object("status", state, "result", result, "error", error));
        }

        int maxAttempts() {
            return body.maxAttempts() == 0 ? MAX_ATTEMPTS : body.maxAttempts();
        }

        void end(TaskState state) {
            this.state = state;
            finishedAt = Instant.now();
        }
    }

    private record NewTaskBody(
            String command, Json.Raw payload, int priority, int maxAttempts, String idempotencyKey, String idempotencyMode,
            Map<String, String> labels, Double attemptTimeoutSeconds) {}

    private record NewTasksBody(List<NewTaskBody> tasks) {}

    private record ClaimBody(List<String> commands, int count, double leaseSeconds, double waitSeconds) {}

    private record LeaseBody(String taskId, String leaseToken) {}

    private record ProgressBody(String leaseToken, int progress, String progressText) {}

    private record CancelBody(String reason, boolean force) {}

    private record LeasesBody(List<LeaseBody> heartbeats) {}

    private record OutcomeBody(
            String taskId, String leaseToken, String status, String error, String errorType, String errorStack, Json.Raw result,
            boolean retryable) {}

    private record OutcomesBody(List<OutcomeBody> results) {}

    /** An answer before it is written as JSON. */
    private record Reply(int status, Map<String, Object> body, boolean isReplayed) {
        Reply(int status, Map<String, Object> body) {
            this(status, body, false);
        }
    }

    @Override
    public synchronized Response send(Request request) throws InterruptedException {
        var reply = answer(request);
        return new Response(reply.status(), StandardJson.INSTANCE.write(reply.body()), reply.isReplayed());
    }

    @Override
    public boolean deliversEveryAnswer() {
        return true;
    }

    /** Returns the tasks of a queue with their results, in the order of their creation. */
    synchronized List<Wire.Ended> tasks(String queue) {
        return tasks.values().stream()
                .filter(task -> task.body.command().equals(queue))
                .map(task -> StandardJson.INSTANCE.read(StandardJson.INSTANCE.write(task.withResult()), Wire.Ended.class))
                .toList();
    }

    /** Waits until no worker processes a task and no task waits in a queue of a worker. */
    synchronized void awaitIdle() throws InterruptedException {
        while (tasks.values().stream().anyMatch(task -> task.state == TaskState.LEASED
                || task.state == TaskState.READY && worked.contains(task.body.command()))) {
            wait();
        }
    }

    private static <T> T read(Request request, Class<T> type) {
        return StandardJson.INSTANCE.read(request.body(), type);
    }

    private Reply answer(Request request) throws InterruptedException {
        var path = request.path().replace("?redirect=false", "");
        switch (path) {
            case Call.TASKS:
                return create(read(request, NewTaskBody.class), request);
            case Call.TASKS + "/batch":
                return all(read(request, NewTasksBody.class).tasks().stream().map(body -> item(create(body, request))).toList());
            case Call.TASKS + "/claim/batch":
                return claim(read(request, ClaimBody.class));
            case Call.TASKS + "/batch/heartbeat":
                return all(read(request, LeasesBody.class).heartbeats().stream().map(this::extend).map(Reply::body).toList());
            case Call.TASKS + "/batch/results":
                return all(read(request, OutcomesBody.class).results().stream().map(this::settle).map(Reply::body).toList());
            default:
                var matcher = PATH.matcher(path);
                if (!matcher.matches() || request.method().equals("PATCH") || path.equals(Call.TASKS + "/cancel")) {
                    return noRoute(path);
                }
                return answer(request, matcher);
        }
    }

    private Reply answer(Request request, Matcher path) throws InterruptedException {
        var task = tasks.get(path.group(1));
        if (task == null) {
            return refuse(404, "task_not_found", "there is no task " + path.group(1));
        }
        return switch (path.group(2) == null ? "" : path.group(2)) {
            case "" -> new Reply(200, task.answer());
            case "/heartbeat" -> progress(task, read(request, ProgressBody.class));
            case "/abandon" -> release(task, read(request, LeaseBody.class).leaseToken());
            case "/cancel" -> cancel(task, read(request, CancelBody.class));
            case "/result" -> result(task, path.group(3) == null ? "" : path.group(3));
            default -> noRoute(path.group());
        };
    }

    private static Reply noRoute(String path) {
        var text = "the server in memory only creates, reads, cancels and delivers tasks; ";
        return refuse(404, "route_not_found", text + path + " needs a real server, such as `codeq dev`");
    }

    private static Reply refuse(int status, String code, String text) {
        return new Reply(status, Wire.object("status", status, "code", code, "detail", text, "definite", true));
    }

    private static Reply all(List<?> results) {
        return new Reply(200, Map.of("results", results));
    }

    private static Map<String, Object> item(Reply reply) {
        return reply.status() >= 300 ? reply.body() : Wire.object("task", reply.body(), "replayed", reply.isReplayed());
    }

    private Reply create(NewTaskBody body, Request request) {
        if (!QUEUE.matcher(body.command()).matches()) {
            return refuse(400, "invalid_command", "invalid queue name \"" + body.command() + "\"");
        } else if (body.payload().text().length() > PAYLOAD_BYTES) {
            return refuse(413, "payload_too_large", "the payload has more than " + PAYLOAD_BYTES + " bytes");
        }
        var key = keys.read(body.command(), body.idempotencyKey(), body.idempotencyMode());
        if (key.isSettled()) {
            return refuse(409, "sequence_settled", "the producer has settled this sequence number");
        }
        var first = key.name() == null ? null : bound.get(key.name());
        boolean isBoundByEnd = "untilEnded".equals(body.idempotencyMode()) || "replace".equals(body.idempotencyMode());
        if (first != null && first.state == TaskState.READY && "replace".equals(body.idempotencyMode())) {
            cancel(first, "REPLACED");
        }
        if (first != null && !(isBoundByEnd && first.state.hasEnded())) {
            return isBoundByEnd || first.body.payload().equals(body.payload())
                    ? new Reply(202, first.answer(), true)
                    : refuse(409, "idempotency_conflict", "the idempotency key was already used with a different body");
        }
        var task = new StoredTask();
        task.id = "task-" + (tasks.size() + 1);
        task.body = body;
        task.headers = request.headers();
        tasks.put(task.id, task);
        task.key = key.shown();
        bound.put(key.name(), task);
        makeReady(task);
        return new Reply(202, task.answer());
    }

    /** Puts a task behind the others of its priority. */
    private void makeReady(StoredTask task) {
        task.state = TaskState.READY;
        task.leaseToken = null;
        int place = 0;
        while (place < ready.size() && ready.get(place).body.priority() >= task.body.priority()) {
            place++;
        }
        ready.add(place, task);
        notifyAll();
    }

    /** Calls {@code look} after each change, until it returns a reply or the time is over. */
    private Reply until(double seconds, Supplier<Reply> look) throws InterruptedException {
        long end = System.nanoTime() + (long) (seconds * 1e9);
        while (true) {
            var found = look.get();
            long left = end - System.nanoTime();
            if (found != null || left <= 0) {
                return found;
            }
            TimeUnit.NANOSECONDS.timedWait(this, Math.max(left, 1_000_000));
        }
    }

    private Reply claim(ClaimBody body) throws InterruptedException {
        worked.addAll(body.commands());
        var claimed = until(body.waitSeconds(), () -> {
            var found = ready.stream().filter(task -> body.commands().contains(task.body.command())).limit(body.count()).toList();
            for (var task : found) {
                ready.remove(task);
                task.state = TaskState.LEASED;
                task.attempts++;
                task.leaseToken = task.id + "/" + task.attempts + "/" + System.nanoTime();
                task.leaseMs = (long) (body.leaseSeconds() * 1000);
            }
            return found.isEmpty() ? null : new Reply(200, Map.of("tasks", found.stream().map(StoredTask::answer).toList()));
        });
        return claimed == null ? new Reply(204, Map.of()) : claimed;
    }

    private static boolean isHeld(StoredTask task, String token) {
        return task != null && task.state == TaskState.LEASED && task.leaseToken.equals(token);
    }

    private static Reply leaseLost() {
        return refuse(409, "lease_lost", "the lease token is not the current one");
    }

    private Reply extend(LeaseBody body) {
        var task = tasks.get(body.taskId());
        return isHeld(task, body.leaseToken())
                ? new Reply(200, Wire.object("ok", true, "leaseMs", task.leaseMs, "cancelRequested", task.isCancelRequested))
                : leaseLost();
    }

    private Reply progress(StoredTask task, ProgressBody body) {
        if (isHeld(task, body.leaseToken())) {
            task.progress = body.progress();
            task.progressText = body.progressText();
        }
        return extend(new LeaseBody(task.id, body.leaseToken()));
    }

    private Reply settle(OutcomeBody outcome) {
        var task = tasks.get(outcome.taskId());
        if (!isHeld(task, outcome.leaseToken())) {
            return leaseLost();
        }
        var status = outcome.status();
        task.cause = new Cause(outcome.errorType(), outcome.errorStack());
        if (status.equals("COMPLETED")) {
            task.result = outcome.result();
            task.end(TaskState.COMPLETED);
        } else if (task.isCancelRequested) {
            status = "cancelled";
            task.end(TaskState.CANCELLED);
        } else if (outcome.retryable() && task.attempts < task.maxAttempts()) {
            status = "requeued";
            task.lastError = outcome.error();
            makeReady(task);
        } else {
            status = outcome.retryable() ? "dlq" : status;
            task.error = outcome.error();
            task.end(outcome.retryable() ? TaskState.DEAD : TaskState.FAILED);
        }
        notifyAll();
        return new Reply(200, Map.of("result", Map.of("status", status)));
    }

    private Reply release(StoredTask task, String token) {
        if (!isHeld(task, token)) {
            return leaseLost();
        } else if (task.isCancelRequested) {
            task.end(TaskState.CANCELLED);
            notifyAll();
            return new Reply(200, Map.of("status", "cancelled"));
        }
        task.attempts--;
        makeReady(task);
        return new Reply(200, Map.of("status", "requeued"));
    }

    private Reply cancel(StoredTask task, CancelBody body) {
        if (task.state.hasEnded()) {
            return refuse(409, "already_finished", "the task has finished");
        } else if (task.state == TaskState.LEASED && !body.force()) {
            task.isCancelRequested = true;
        } else {
            cancel(task, body.reason());
        }
        notifyAll();
        return new Reply(200, task.answer());
    }

    private void cancel(StoredTask task, String reason) {
        ready.remove(task);
        task.error = reason;
        task.cause = Cause.NONE;
        task.end(TaskState.CANCELLED);
    }

    private Reply result(StoredTask task, String query) throws InterruptedException {
        var wait = WAIT.matcher(query);
        var found = until(wait.matches() ? Double.parseDouble(wait.group(1)) : 0, () -> {
            return task.state.hasEnded() ? new Reply(200, task.withResult()) : null;
        });
        return found == null ? refuse(404, "result_not_found", "the task has not finished") : found;
    }
}

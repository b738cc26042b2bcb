package codeq;

import static codeq.MemoryReply.noRoute;
import static codeq.MemoryReply.refuse;

import java.net.URI;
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
 * A queue server in memory, for tests. Tasks are ready at once, and leases do not expire. {@link MemoryOptions} lists
 * what it honours.
 */
final class MemoryServer implements Transport {
    private static final Pattern PATH = Pattern.compile(Pattern.quote(Call.TASKS) + "/([^/?]+)(/\\w+)?(\\?.*)?");
    private static final Pattern SCHEDULE = Pattern.compile("/v1/codeq/schedule(?:s/([^/]+)|-owners)/(.+)");
    private static final Pattern WAIT = Pattern.compile(".*waitSeconds=([0-9.]+)");

    /** In the order of their creation. */
    private final Map<String, MemoryTask> tasks = new LinkedHashMap<>();
    private final Map<String, MemoryTask> bound = new HashMap<>();
    private final MemoryKeys keys = new MemoryKeys();
    private final MemoryOptions options = new MemoryOptions();
    private final MemoryBatches batches = new MemoryBatches(this::store, options);
    /** The tasks that workers can claim, by priority and then in the order in which they became ready. */
    private final List<MemoryTask> ready = new ArrayList<>();
    /** The queues from which a worker has claimed tasks. */
    private final Set<String> worked = new HashSet<>();

    private record NewTasksBody(List<MemoryTask.Body> tasks) {}

    private record ClaimBody(List<String> commands, int count, double leaseSeconds, double waitSeconds, String instance) {}

    private record LeaseBody(String taskId, String leaseToken) {}

    private record ProgressBody(String leaseToken, int progress, String progressText) {}

    private record SaveBody(String leaseToken, Map<String, Json.Raw> state) {}

    private record LogBody(String leaseToken, String text, long offset) {}

    private record CancelBody(String reason, boolean force) {}

    private record LeasesBody(List<LeaseBody> heartbeats) {}

    private record OutcomeBody(
            String taskId, String leaseToken, String status, String error, String errorType, String errorStack, Json.Raw result,
            boolean retryable) {}

    private record OutcomesBody(List<OutcomeBody> results) {}

    @Override
    public synchronized Response send(Request request) throws InterruptedException {
        var reply = request.path().startsWith(Batches.PATH) ? batches.answer(request) : answer(request);
        if (reply.status() < 300 && request.method().equals("POST") && request.body() != null) {
            options.check(request.body());
        }
        batches.advance();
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

    private MemoryReply answer(Request request) throws InterruptedException {
        var path = request.path().replace("?redirect=false", "");
        if (request.method().equals("PUT")) {
            return ignoreSchedule(path);
        }
        switch (path) {
            case Call.TASKS:
                return create(read(request, MemoryTask.Body.class), request);
            case Call.TASKS + "/batch":
                return all(read(request, NewTasksBody.class).tasks().stream().map(body -> item(create(body, request))).toList());
            case Call.TASKS + "/claim/batch":
                return claim(read(request, ClaimBody.class));
            case Call.TASKS + "/batch/heartbeat":
                return all(read(request, LeasesBody.class).heartbeats().stream().map(this::extend).map(MemoryReply::body).toList());
            case Call.TASKS + "/batch/results":
                return all(read(request, OutcomesBody.class).results().stream().map(this::settle).map(MemoryReply::body).toList());
            default:
                var matcher = PATH.matcher(path);
                if (!matcher.matches() || request.method().equals("PATCH") || path.matches(Call.TASKS + "/(cancel|retry)")) {
                    return noRoute(path);
                }
                return answer(request, matcher);
        }
    }

    private MemoryReply answer(Request request, Matcher path) throws InterruptedException {
        var task = tasks.get(path.group(1));
        if (task == null) {
            return refuse(404, "task_not_found", "there is no task " + path.group(1));
        }
        return switch (path.group(2) == null ? "" : path.group(2)) {
            case "" -> new MemoryReply(200, task.answer());
            case "/heartbeat" -> progress(task, read(request, ProgressBody.class));
            case "/save" -> save(task, read(request, SaveBody.class));
            case "/logs" -> request.method().equals("GET")
                    ? new MemoryReply(200, Map.of("logs", task.writtenLogs())) : log(task, read(request, LogBody.class));
            case "/children" -> addChildren(task, read(request, MemoryBatches.ChildrenBody.class));
            case "/abandon" -> release(task, read(request, LeaseBody.class).leaseToken());
            case "/cancel" -> cancel(task, read(request, CancelBody.class));
            case "/result" -> result(task, path.group(3) == null ? "" : path.group(3));
            default -> noRoute(path.group());
        };
    }

    private MemoryReply ignoreSchedule(String path) {
        var names = SCHEDULE.matcher(URI.create(path).getPath());
        if (!names.matches()) {
            return noRoute(path);
        }
        options.ignore("schedules");
        return new MemoryReply(200, names.group(1) == null
                ? Map.of("owner", names.group(2), "inEffect", true, "renewAfterSeconds", 30)
                : Map.of("command", names.group(1), "name", names.group(2), "nextRuns", List.of()));
    }

    private static MemoryReply all(List<?> results) {
        return new MemoryReply(200, Map.of("results", results));
    }

    private static Map<String, Object> item(MemoryReply reply) {
        return reply.status() >= 300 ? reply.body() : Wire.object("task", reply.body(), "replayed", reply.isReplayed());
    }

    private MemoryReply create(MemoryTask.Body body, Request request) {
        var refusal = MemoryRules.ofTask(body);
        if (refusal != null) {
            return refusal;
        }
        var key = keys.read(body.command(), body.idempotencyKey(), body.idempotencyMode());
        var sessionKey = keys.readSessionKey(body);
        if (key.isSettled() || sessionKey.isSettled()) {
            return refuse(409, "sequence_settled", "the producer has settled this sequence number");
        }
        var repeated = sessionKey.name() == null ? null : bound.get(sessionKey.name());
        if (repeated != null) {
            return repeated.body.equals(body) ? new MemoryReply(202, repeated.answer(), true) : conflict();
        }
        var first = key.name() == null ? null : bound.get(key.name());
        boolean replaces = "replace".equals(body.idempotencyMode()) || body.isDebounced();
        boolean isBoundByEnd = replaces || "untilEnded".equals(body.idempotencyMode());
        if (first != null && first.state == TaskState.READY && replaces) {
            cancel(first, "REPLACED");
        }
        if (first != null && !body.isDebounced() && !(isBoundByEnd && first.state.hasEnded())) {
            boolean isSamePayload = first.body.payload().equals(body.payload());
            if (!isBoundByEnd && isSamePayload && !first.body.equals(body)) {
                options.ignore("the options of a task with a repeated idempotencyKey");
            }
            return isBoundByEnd || isSamePayload ? new MemoryReply(202, first.answer(), true) : conflict();
        }
        var task = new MemoryTask(body, request.headers());
        task.key = key.shown();
        task.follows = first != null && first.body.isDebounced() && body.isDebounced() ? first : null;
        bound.put(key.name(), task);
        bound.put(sessionKey.name(), task);
        store(task);
        return new MemoryReply(202, task.answer());
    }

    private static MemoryReply conflict() {
        return refuse(409, "idempotency_conflict", "the idempotency key was already used with a different body");
    }

    /** Gives a new task its id and makes it ready. */
    private void store(MemoryTask task) {
        task.id = "task-" + (tasks.size() + 1);
        tasks.put(task.id, task);
        makeReady(task);
    }

    /** Puts a task behind the others of its priority. */
    private void makeReady(MemoryTask task) {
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
    private MemoryReply until(double seconds, Supplier<MemoryReply> look) throws InterruptedException {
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

    private MemoryReply claim(ClaimBody body) throws InterruptedException {
        worked.addAll(body.commands());
        var claimed = until(body.waitSeconds(), () -> {
            var found = ready.stream().filter(task -> body.commands().contains(task.body.command()) && !task.isHeldBack())
                    .limit(body.count()).toList();
            for (var task : found) {
                ready.remove(task);
                task.state = TaskState.LEASED;
                task.attempts++;
                task.logs.add(new MemoryLog(task.attempts, body.instance()));
                task.leaseToken = task.id + "/" + task.attempts + "/" + System.nanoTime();
                task.leaseMs = (long) (body.leaseSeconds() * 1000);
            }
            return found.isEmpty() ? null : new MemoryReply(200, Map.of("tasks", found.stream().map(MemoryTask::answer).toList()));
        });
        return claimed == null ? new MemoryReply(204, Map.of()) : claimed;
    }

    private static boolean isHeld(MemoryTask task, String token) {
        return task != null && task.state == TaskState.LEASED && task.leaseToken.equals(token);
    }

    private static MemoryReply leaseLost() {
        return refuse(409, "lease_lost", "the lease token is not the current one");
    }

    private MemoryReply extend(LeaseBody body) {
        var task = tasks.get(body.taskId());
        return isHeld(task, body.leaseToken())
                ? new MemoryReply(200, Wire.object("ok", true, "leaseMs", task.leaseMs, "cancelRequested", task.isCancelRequested))
                : leaseLost();
    }

    private MemoryReply progress(MemoryTask task, ProgressBody body) {
        var refusal = MemoryRules.ofProgress(body.progress());
        if (refusal != null) {
            return refusal;
        } else if (isHeld(task, body.leaseToken())) {
            task.progress = body.progress();
            task.progressText = body.progressText();
        }
        return extend(new LeaseBody(task.id, body.leaseToken()));
    }

    private static MemoryReply save(MemoryTask task, SaveBody body) {
        return isHeld(task, body.leaseToken()) ? task.save(body.state()) : leaseLost();
    }

    private static MemoryReply log(MemoryTask task, LogBody body) {
        if (!isHeld(task, body.leaseToken())) {
            return leaseLost();
        }
        task.logs.getLast().add(body.text(), body.offset());
        return new MemoryReply(200, Map.of());
    }

    private MemoryReply addChildren(MemoryTask task, MemoryBatches.ChildrenBody body) {
        return isHeld(task, body.leaseToken()) ? batches.addChildren(task, body) : leaseLost();
    }

    private MemoryReply settle(OutcomeBody outcome) {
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
        return new MemoryReply(200, Map.of("result", Map.of("status", status)));
    }

    private MemoryReply release(MemoryTask task, String token) {
        if (!isHeld(task, token)) {
            return leaseLost();
        } else if (task.isCancelRequested) {
            task.end(TaskState.CANCELLED);
            notifyAll();
            return new MemoryReply(200, Map.of("status", "cancelled"));
        }
        task.attempts--;
        makeReady(task);
        return new MemoryReply(200, Map.of("status", "requeued"));
    }

    private MemoryReply cancel(MemoryTask task, CancelBody body) {
        if (task.state.hasEnded()) {
            return refuse(409, "already_finished", "the task has finished");
        } else if (task.state == TaskState.LEASED && !body.force()) {
            task.isCancelRequested = true;
        } else {
            cancel(task, body.reason());
        }
        notifyAll();
        return new MemoryReply(200, task.answer());
    }

    private void cancel(MemoryTask task, String reason) {
        ready.remove(task);
        task.error = reason;
        task.cause = Cause.NONE;
        task.end(TaskState.CANCELLED);
    }

    private MemoryReply result(MemoryTask task, String query) throws InterruptedException {
        var wait = WAIT.matcher(query);
        var found = until(wait.matches() ? Double.parseDouble(wait.group(1)) : 0, () -> {
            return task.state.hasEnded() ? new MemoryReply(200, task.withResult()) : null;
        });
        return found == null ? refuse(404, "result_not_found", "the task has not finished") : found;
    }
}

package codeq;

import java.lang.reflect.Type;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/** A task as a server returned it. {@link #refresh} reads its current state. */
public final class Task {
    final Codeq codeq;
    private final boolean isReplayed;
    private final Json.Raw payload;
    private final Json.Raw result;
    private final List<Artifact> artifacts;
    private final List<ServerWarning> warnings;
    final Wire.TaskData data;

    /** A file of a result. {@code size} is its size in bytes if the server stores the content. */
    public record Artifact(String name, String contentType, long size, String url) {}

    /**
     * An entry in the history of a task. {@code type} is for example {@code created}, {@code claimed} or {@code retry}.
     */
    public record Change(String type, Instant at, int attempt, String reason, Actor actor) {
        /** Replaces an absent actor with one without an instance. */
        public Change {
            actor = actor == null ? new Actor(null) : actor;
        }
    }

    /** The cause of a change. {@code instance} is the process whose attempt has ended without completing the task, or null. */
    public record Actor(String instance) {}

    /**
     * What a handler has logged in one attempt. {@code instance} is the process that ran it. {@code text} has a line that
     * says so where {@code omittedBytes} are missing.
     */
    public record Log(int attempt, String instance, Instant startedAt, String text, long omittedBytes) {}

    /** Logs, the oldest first. {@code omittedLogs} is the number of older ones that the server no longer keeps. */
    public record Logs(List<Log> logs, int omittedLogs) {}

    /**
     * What a task waits for in its batch, where it has {@code name}: room at {@code limit}, or if that is null, other
     * tasks. {@code dependsOn} contains their references.
     */
    public record Waiting(String name, String limit, List<String> dependsOn, boolean dependsOnAll) {
        /** Replaces absent dependencies with an empty list. */
        public Waiting {
            dependsOn = Wire.list(dependsOn);
        }
    }

    /** An ended task on which another task of its batch depends. */
    public static final class Dependency {
        private final Codeq codeq;
        private final String batchId;
        private final Wire.DependencyData data;

        private Dependency(Codeq codeq, String batchId, Wire.DependencyData data) {
            this.batchId = batchId;
            this.codeq = codeq;
            this.data = data;
        }

        /** Returns its name in the batch. */
        public String name() {
            return data.name();
        }

        /**
         * Returns {@link TaskState#COMPLETED}, or with {@link BatchTask.IfFailed#RUN} the state in which it has ended.
         */
        public TaskState state() {
            return data.state() == null ? TaskState.COMPLETED : TaskState.of(data.state());
        }

        /** Returns its id, or null if it was cancelled before it was created. */
        public String taskId() {
            return "".equals(data.taskId()) ? null : data.taskId();
        }

        /** Returns the error of a task that has not completed, or null. */
        public String error() {
            return data.error();
        }

        /** Returns whether the batch continues without the task. Its state is {@link TaskState#CANCELLED}. */
        public boolean isSkipped() {
            return data.skipped();
        }

        /** Returns the child batch whose failure has started {@link NewBatch#whenDied}, or null. */
        public String childBatchId() {
            return data.childBatchId();
        }

        /**
         * Parses its result as {@link Task#result(Class)} does. If the result is too large to be included, reads it
         * from the server.
         *
         * @throws CodeqException with the task's error if the task has not completed
         */
        public <T> T result(Class<T> type) {
            return parse(type);
        }

        /** Parses its result into a generic type. */
        public <T> T result(JsonType<T> type) {
            return parse(type.type);
        }

        private <T> T parse(Type type) {
            if (state() != TaskState.COMPLETED) {
                var why = isSkipped() ? "it was skipped" : "it is " + data.state() + (error() == null ? "" : ": " + error());
                throw CodeqException.invalid("the dependency \"" + name() + "\" has no result: " + why);
            }
            try {
                return new Values(codeq, taskId()).result(data.resultOmitted() ? codeq.await(taskId(), null).result : data.result(), type);
            } catch (CodeqException failure) {
                if (!failure.code().equals(CodeqException.TASK_NOT_FOUND)) {
                    throw failure;
                }
                // The batch keeps a result for longer than its task.
                var kept = codeq.batches().resultsWith(batchId, Batches.Include.FINAL).all();
                return kept.filter(each -> taskId().equals(each.taskId())).findFirst().orElseThrow(() -> failure).parse(type);
            }
        }
    }

    /**
     * What the call that has created a task knows about it.
     *
     * @param payload the payload of the request, which the task has if the answer shows none
     */
    record Creation(Json.Raw payload, boolean isReplayed, List<ServerWarning> warnings) {}

    Task(Codeq codeq, Wire.TaskData data) {
        this(codeq, data, new Creation(null, false, data.warnings()));
    }

    Task(Codeq codeq, Wire.TaskData data, Creation creation) {
        this(codeq, data, creation, data.result(), null);
    }

    Task(Codeq codeq, Wire.Ended ended) {
        this(codeq, ended.task(), new Creation(null, false, null), ended.result().result(), ended.result().artifacts());
    }

    private Task(Codeq codeq, Wire.TaskData data, Creation creation, Json.Raw result, List<Artifact> artifacts) {
        this.codeq = codeq;
        this.data = data;
        this.payload = data.payload() != null ? data.payload() : creation.payload();
        this.isReplayed = creation.isReplayed();
        this.warnings = Wire.list(creation.warnings());
        this.result = result;
        this.artifacts = Wire.list(artifacts);
    }

    /** Returns the id. {@link Codeq#task} finds the task again. */
    public String id() {
        return data.id();
    }

    /** Returns the name of the queue. */
    public String queue() {
        return data.command();
    }

    /** Returns the state at the time of the server's answer. */
    public TaskState state() {
        return TaskState.of(data.state());
    }

    /** Parses the payload. */
    public <T> T payload(Class<T> type) {
        return values().payload(payload, type);
    }

    /** Parses the payload into a generic type. */
    public <T> T payload(JsonType<T> type) {
        return values().payload(payload, type.type);
    }

    /** Returns the priority, 0 to 9. */
    public int priority() {
        return data.priority();
    }

    /** Returns the number of attempts, including the current one. */
    public int attempts() {
        return data.attempts();
    }

    /** Returns the number of attempts after which the task becomes a dead letter. */
    public int maxAttempts() {
        return data.maxAttempts();
    }

    /** Returns the idempotency key that the program has set, or null. */
    public String key() {
        return data.idempotencyKey();
    }

    /** Returns why the task failed, or the error of the last attempt of a live task, or null. */
    public String error() {
        return data.error() != null ? data.error() : data.lastError();
    }

    /** Returns the class of the exception behind {@link #error}, such as {@code java.io.IOException}, or null. */
    public String errorType() {
        return data.errorType();
    }

    /** Returns the stack trace behind {@link #error}, or null. */
    public String errorStack() {
        return data.errorStack();
    }

    /** Returns the process that holds a leased task, or null. */
    public String instance() {
        return data.instance();
    }

    /** Returns whether {@link #logs} has a log. */
    public boolean hasLogs() {
        return data.hasLogs();
    }

    /** Returns whether the token may not read the payload, the result, the saved state and the logs. */
    public boolean isRedacted() {
        return data.redacted();
    }

    /** Returns the time of the creation. */
    public Instant createdAt() {
        return data.createdAt();
    }

    /** Returns the time at which a delayed task becomes ready, or null. */
    public Instant runAt() {
        return data.runAt();
    }

    /** Returns the time at which the task ended, or null. */
    public Instant finishedAt() {
        return data.finishedAt();
    }

    /** Returns the time from which no worker gets the task, or null. */
    public Instant expiresAt() {
        return data.expiresAt();
    }

    /** Returns the labels. */
    public Map<String, String> labels() {
        return data.labels() == null ? Map.of() : data.labels();
    }

    /** Returns the progress that a worker has reported last, 0 to 100 percent. */
    public int progress() {
        return data.progress();
    }

    /** Returns the remark of that worker, or null. */
    public String progressText() {
        return data.progressText();
    }

    /** Returns the ordering key, or null. */
    public String orderingKey() {
        return data.orderingKey();
    }

    /** Returns the fairness key, or null. */
    public String fairnessKey() {
        return data.fairnessKey();
    }

    /** Returns the URL that the server calls when the task has ended, or null. */
    public String webhook() {
        return data.webhook();
    }

    /** Returns the batch to which the task belongs, or whose callback it is, or null. */
    public String batchId() {
        return data.batchId();
    }

    /** Returns the task that has added this one to its batch, or null. */
    public String parentTaskId() {
        return data.parentTaskId();
    }

    /** Returns what the task waits for in the state {@link TaskState#WAITING}, or null. */
    public Waiting waiting() {
        return data.waiting();
    }

    /** Returns the tasks of the batch for which this one has waited. */
    public List<Dependency> dependsOn() {
        return Wire.list(data.dependsOn()).stream().map(earlier -> new Dependency(codeq, batchId(), earlier)).toList();
    }

    /** Returns the values that earlier attempts have saved; see {@link Job#saved}. */
    public Map<String, Json.Raw> savedState() {
        return data.savedState() == null ? Map.of() : data.savedState();
    }

    /** Returns whether a list has left out {@link #savedState}. {@link #refresh} reads it. */
    public boolean isSavedStateOmitted() {
        return data.savedStateOmitted();
    }

    /** Returns the name of the schedule that created the task, or null. */
    public String scheduleId() {
        return data.scheduleId();
    }

    /** Returns the time for which a schedule created the task, or null. */
    public Instant scheduledFor() {
        return data.scheduledFor();
    }

    /** Returns the trace context of the creation, or null. */
    public TraceContext trace() {
        return data.traceParent() == null ? null : new TraceContext(data.traceParent(), data.traceState());
    }

    /** Returns the options that the server has changed or ignored. Set when the task is created or changed. */
    public List<ServerWarning> warnings() {
        return warnings;
    }

    /** Returns whether an earlier call with the same idempotency key had created the task. Set by {@link Codeq#create}. */
    public boolean isReplayed() {
        return isReplayed;
    }

    /**
     * Parses the result of a completed task. {@link #await()} returns a task with its result.
     *
     * <p>The server stores results as JSON objects. The SDK stores another value {@code v} as <code>{"value": v}</code> and unwraps it here
     * if the type does not match the object. {@code Object} matches every object; see {@link #resultValue}. Returns null
     * if there is no result.
     */
    public <T> T result(Class<T> type) {
        return values().result(result, type);
    }

    /** Parses the result of a completed task into a generic type. */
    public <T> T result(JsonType<T> type) {
        return values().result(result, type.type);
    }

    /**
     * Returns the result of a completed task without a type: {@code v} for <code>{"value": v}</code>, null for
     * <code>{}</code>, and otherwise the object as the converter reads it.
     */
    public Object resultValue() {
        return values().value(result);
    }

    Values values() {
        return new Values(codeq, id());
    }

    /** Returns the files of the result. Set by {@link #await()}. */
    public List<Artifact> artifacts() {
        return artifacts;
    }

    /**
     * Downloads a file of the result. If the server keeps files in a directory, the endpoints of the client must
     * include the node that has the file.
     */
    public byte[] artifact(String name) {
        var call = Call.get(Call.task(id(), "/artifacts" + Call.segment(name)));
        call.isBinary = true;
        return codeq.send(call, String.class).getBytes(StandardCharsets.ISO_8859_1);
    }

    /** Waits until the task has ended, and returns it with its result. */
    public Task await() {
        return codeq.await(id(), null);
    }

    /**
     * Waits until the task has ended, and returns it with its result.
     *
     * @throws CodeqException with the code {@link CodeqException#TIMEOUT} if the task has not ended in time
     */
    public Task await(Duration timeout) {
        return codeq.await(id(), timeout);
    }

    /**
     * Waits until the task has ended, and returns its result.
     *
     * @throws TaskFailedException if the task failed or was cancelled
     */
    public <T> T await(Class<T> type) {
        return await().completed(type);
    }

    /**
     * Waits until the task has ended, and returns its result.
     *
     * @throws TaskFailedException if the task failed or was cancelled
     * @throws CodeqException with the code {@link CodeqException#TIMEOUT} if the task has not ended in time
     */
    public <T> T await(Class<T> type, Duration timeout) {
        return await(timeout).completed(type);
    }

    /**
     * Waits until the task has ended, and returns its result as a generic type.
     *
     * @throws TaskFailedException if the task failed or was cancelled
     */
    public <T> T await(JsonType<T> type) {
        return await().completed(type.type);
    }

    private <T> T completed(Type type) {
        if (state() != TaskState.COMPLETED) {
            throw new TaskFailedException(this);
        }
        return values().result(result, type);
    }

    /** Reads the task again. */
    public Task refresh() {
        return codeq.task(id());
    }

    /**
     * Cancels the task. If a worker processes it, the task stays {@link TaskState#LEASED} and the worker interrupts the handler.
     *
     * @throws CodeqException with the code {@link CodeqException#ALREADY_FINISHED} if the task has ended
     */
    public Task cancel() {
        return codeq.cancel(id(), null, false);
    }

    /**
     * Cancels the task.
     *
     * @param reason the text that the cancelled task shows as its error
     * @param isForced whether to end the lease of a running task at once, instead of asking its worker to stop
     * @throws CodeqException with the code {@link CodeqException#ALREADY_FINISHED} if the task has ended
     */
    public Task cancel(String reason, boolean isForced) {
        return codeq.cancel(id(), reason, isForced);
    }

    /** Returns a dead letter, or another ended task, to its queue with new attempts. */
    public Task redrive() {
        return codeq.sendForTask(Call.post(Call.task(id(), "/redrive"), null).once());
    }

    /** Redrives the task with a rule for its saved state. */
    public Task redrive(SavedStateRule rule) {
        return codeq.sendForTask(Call.post(Call.task(id(), "/redrive"), Map.of("savedState", rule.wire())).once());
    }

    /**
     * Redrives the task with or without force. The other forms of this method use no force.
     *
     * @param rule the rule for the saved state, or null
     * @param isForced whether to ignore unique keys, the order, the size limit and the state of the batch
     */
    public Task redrive(SavedStateRule rule, boolean isForced) {
        var body = Wire.object("savedState", rule == null ? null : rule.wire(), "force", isForced);
        return codeq.sendForTask(Call.post(Call.task(id(), "/redrive"), body).once());
    }

    /** Prepares changes to a task that waits or is a dead letter. */
    public TaskEdit edit() {
        return new TaskEdit(this);
    }

    /** Lists the changes of the task, the oldest first. */
    public ListPage<Change> history() {
        return ListPage.read(codeq, Call.task(id(), "/history"), Map.of(), Wire.History.class, Wire.History::entries);
    }

    /** Reads the logs of the attempts; see {@link Job#log}. */
    public Logs logs() {
        return codeq.send(Call.get(Call.task(id(), "/logs")), Logs.class);
    }

    String attemptName() {
        return "attempt " + attempts() + " of " + maxAttempts() + " of task " + id() + " in queue " + queue();
    }

    /** Returns the id, the queue and the state. */
    @Override
    public String toString() {
        return "task " + id() + " in " + queue() + ": " + data.state();
    }
}

package codeq;

import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Creates and reads batches of tasks with dependencies and callbacks; see {@link Codeq#batches}. */
public final class Batches {
    static final String PATH = "/v1/codeq/batches";
    /** The largest page that a server returns. */
    private static final int PAGE_ITEMS = 500;

    private final Codeq codeq;

    /**
     * A batch as a server returned it. {@code called} contains the callback tasks that it has started. {@code parentId}
     * is the batch in which this one counts as a task. {@code finalTask} is the number of the task whose result is that of
     * the batch. {@code childrenRefused} names the capacity for lack of which its tasks cannot add children now. These
     * three can be null, as can {@code name} and {@code finishedAt}.
     */
    public record Batch(
            @WireName("batchId") String id, String name, Map<String, String> labels, String parentId, BatchState state, boolean sealed,
            boolean cancelled, Counts counts, List<Callback> called, Instant createdAt, List<ServerWarning> warnings,
            List<CallbackState> callbacks, List<Hold> heldBy, Integer finalTask, Instant finishedAt, String childrenRefused) {
        /** Replaces absent labels and lists with empty ones. */
        public Batch {
            labels = labels == null ? Map.of() : labels;
            warnings = Wire.list(warnings);
            callbacks = Wire.list(callbacks);
            heldBy = Wire.list(heldBy);
        }
    }

    /**
     * The numbers of tasks in a batch. Waiting tasks wait for others or for room, and active ones are in their queues
     * or with workers.
     */
    public record Counts(int waiting, int active, int completed, int failed, int dead, int cancelled, int skipped) {}

    /** A callback task. {@code when} is {@code ended}, {@code succeeded} or {@code died}. */
    public record Callback(String when, String taskId) {}

    /** A callback task, whether it has started or not. {@code state} is that of a {@link Member}. */
    public record CallbackState(String when, @WireName("command") String queue, String state, String taskId) {}

    /**
     * A task of a batch. {@code state} is {@code WAITING}, {@code ACTIVE}, or the state in which the task has ended.
     * {@code taskId} is null until the task is in its queue. A child batch has {@code childBatchId} instead.
     * {@code dependsOn} contains the numbers of other members, and {@code parent} that of the task that has added it.
     * {@code heldBy} is the limit at which it waits for capacity. It is {@code outdated} if its inputs have changed.
     */
    public record Member(
            int number, String name, String state, String taskId, String childBatchId, List<Integer> dependsOn, boolean dependsOnAll,
            @WireName("command") String queue, Integer parent, String heldBy, String error, boolean skipped, boolean outdated, int reruns,
            Instant startedAt, Instant finishedAt) {
        /** Replaces absent dependencies with an empty list. */
        public Member {
            dependsOn = Wire.list(dependsOn);
        }
    }

    /** Tasks that wait for room in a queue. {@code limit} is {@code maxPending}, {@code maxTasks} or {@code maxBytes}. */
    public record Hold(@WireName("command") String queue, String limit, long tasks) {}

    /** What {@link #resultsWith} adds. */
    public enum Include {
        /** The results of child batches. */
        CHILDREN,
        /** The tasks with {@link BatchTask#dependsOnAll} and their dependents. */
        FINAL
    }

    private record Page(List<Batch> batches, List<Member> tasks, List<Wire.BatchResultData> results) {}

    Batches(Codeq codeq) {
        this.codeq = codeq;
    }

    /** Creates a batch with all its tasks, or with none. */
    public Batch create(NewBatch batch) {
        var body = batch.wireOptions(codeq);
        body.putAll(Wire.object("whenFull", WhenFull.wire(batch.whenFull), "tasks", batch.wireTasks(codeq).toList()));
        return change(PATH, batch.key, body);
    }

    /**
     * Adds the tasks of {@code more} to an open batch as {@link #addAll} does. It can have only tasks, a key and
     * {@link NewBatch#whenFull}.
     */
    public Batch add(String id, NewBatch more) {
        if (!more.wireOptions(codeq).isEmpty()) {
            throw CodeqException.invalid("only tasks can be added to a batch");
        }
        return addInParts(id, more.key, more.wireTasks(codeq), more.whenFull);
    }

    /**
     * Adds the tasks of a stream to an open batch. It sends them in parts of up to 10,000 tasks or 4 MiB, and keeps
     * only one part in memory. After an exception, the earlier parts remain in the batch.
     */
    public Batch addAll(String id, Stream<BatchTask> tasks) {
        return addAll(id, null, tasks);
    }

    /**
     * Adds the tasks of a stream with an idempotency key of at most 120 bytes. A later call with the same key and the
     * same tasks in the same order adds only the missing parts.
     */
    public Batch addAll(String id, String key, Stream<BatchTask> tasks) {
        return addAll(id, key, tasks, null);
    }

    /** Adds the tasks of a stream with a rule for full queues. {@code key} and {@code whenFull} can be null. */
    public Batch addAll(String id, String key, Stream<BatchTask> tasks, WhenFull whenFull) {
        return addInParts(id, key, tasks.map(task -> task.wire(codeq)), whenFull);
    }

    private Batch addInParts(String id, String key, Stream<Json.Raw> tasks, WhenFull whenFull) {
        var path = PATH + Call.segment(id) + "/tasks";
        var last = Parts.send(orRandom(key), tasks, (partKey, part) ->
                change(path, partKey, Wire.object("whenFull", WhenFull.wire(whenFull), "tasks", part)));
        return last != null ? last : get(id);
    }

    /** Closes an open batch, so that it can end. */
    public Batch seal(String id) {
        return change(PATH + Call.segment(id) + "/tasks", null, Map.of("seal", true));
    }

    /** Cancels a batch with its tasks. */
    public Batch cancel(String id) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/cancel", null), Batch.class);
    }

    /** Prepares an operation that returns the dead and failed tasks of a batch and its descendants to their queues. */
    public BulkOperation.Plan redrive(String id) {
        return new BulkOperation.Plan(codeq, PATH + Call.segment(id) + "/redrive", TaskFilter.all(), null);
    }

    /** Runs the ended task with this name again, and then its dependents. */
    public Batch rerun(String id, String name) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/rerun", Map.of("task", name)).once(), Batch.class);
    }

    /** Runs the ended task with this number again, and then its dependents. */
    public Batch rerun(String id, int number) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/rerun", Map.of("task", number)).once(), Batch.class);
    }

    /** Continues a batch without the task with this name, which waits or has not completed. */
    public Batch skip(String id, String name) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/skip", Map.of("task", name)), Batch.class);
    }

    /** Continues a batch without the task with this number, which waits or has not completed. */
    public Batch skip(String id, int number) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/skip", Map.of("task", number)), Batch.class);
    }

    /** Lists batches, the newest first. */
    public ListPage<Batch> list(BatchFilter filter) {
        return ListPage.read(codeq, PATH, filter.conditions.parameters(), Call.CURRENT, Page.class, Page::batches);
    }

    /** Returns a batch. */
    public Batch get(String id) {
        return codeq.send(Call.get(PATH + Call.segment(id)), Batch.class);
    }

    /** Reads the limits at which tasks of a batch wait for room. */
    public List<Hold> heldBy(String id) {
        return get(id).heldBy();
    }

    /** Lists the tasks of a batch. */
    public ListPage<Member> tasks(String id) {
        return ListPage.read(codeq, PATH + Call.segment(id) + "/tasks", Map.of(), Page.class, Page::tasks);
    }

    /**
     * Lists the ended tasks of a batch by number, except those with {@link BatchTask#dependsOnAll} and their
     * dependents.
     */
    public ListPage<BatchResult> results(String id) {
        return resultsWith(id);
    }

    /** Lists {@link #results} with further ones. */
    public ListPage<BatchResult> resultsWith(String id, Include... more) {
        return readResults(id, null, more);
    }

    /**
     * Lists {@link #resultsWith} with only the tasks of {@code queues}, and without child batches.
     *
     * @throws CodeqException if {@code queues} is empty
     */
    public ListPage<BatchResult> resultsOf(String id, List<String> queues, Include... more) {
        if (queues == null || queues.isEmpty() || queues.stream().anyMatch(queue -> queue == null || queue.isEmpty())) {
            throw CodeqException.invalid("invalid queues " + queues + ": name the queues whose results you want");
        }
        return readResults(id, List.copyOf(queues), more);
    }

    /** {@code queues} is null for all results. */
    private ListPage<BatchResult> readResults(String id, List<String> queues, Include... more) {
        var include = Stream.of(more).map(each -> each.name().toLowerCase(Locale.ROOT)).collect(Collectors.joining(","));
        var query = Wire.object("limit", PAGE_ITEMS, "include", include.isEmpty() ? null : include, "command", queues);
        return ListPage.read(codeq, PATH + Call.segment(id) + "/results", query, Page.class,
                page -> page.results().stream().map(data -> new BatchResult(codeq, data)).toList());
    }

    /** Sends a request that has no further effect if the client repeats it. */
    private Batch change(String path, String key, Object body) {
        return codeq.send(Call.post(path, body).header("Idempotency-Key", orRandom(key)), Batch.class);
    }

    private static String orRandom(String key) {
        return key == null || key.isEmpty() ? RandomBits.key() : key;
    }
}

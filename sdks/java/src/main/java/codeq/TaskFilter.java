package codeq;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/** Selects tasks. A task must meet all conditions, and one of the values of a condition with several. */
public final class TaskFilter {
    private final Conditions conditions = new Conditions();
    /** The name of a range that has no bound, or null. */
    private String unbounded;

    private TaskFilter() {}

    /** Returns a filter without conditions. */
    public static TaskFilter all() {
        return new TaskFilter();
    }

    /** Returns a filter for the tasks of some queues. */
    public static TaskFilter queues(String... names) {
        return all().add("command", List.of(names));
    }

    /** Selects states. This does not apply to dead letters, except to their groups. */
    public TaskFilter states(TaskState... states) {
        return add("state", List.of(states));
    }

    /**
     * Selects the tasks that wait in their batches, in addition to {@link #states}. Such a task has {@link Task#waiting}
     * and the state {@link TaskState#WAITING}. Its id is a reference, with which it can be read and awaited.
     */
    public TaskFilter waiting() {
        return states(TaskState.WAITING);
    }

    /** Selects tasks by id. */
    public TaskFilter ids(String... ids) {
        return add("ids", List.of(ids));
    }

    /** Selects by an id as the dashboard and the command line abbreviate it. It can match one task per shard. */
    public TaskFilter shortId(String id) {
        return add("shortId", List.of(id));
    }

    /** Selects the tasks whose payload contains a text of 2 to 200 characters, in any case. */
    public TaskFilter payloadContains(String text) {
        return add("payloadContains", List.of(text));
    }

    /**
     * Selects the tasks whose payload has a value at a dotted path, such as {@code order.id}. The value equals a string,
     * or the JSON text of a number, a boolean or null. A path through an array matches any item.
     */
    public TaskFilter payloadField(String path, String value) {
        return add("payloadField", List.of(path + ":" + value));
    }

    /** Selects the tasks that a process holds now. */
    public TaskFilter instance(String name) {
        return add("instance", List.of(name));
    }

    /** Selects the tasks with a label. */
    public TaskFilter label(String name, String value) {
        return add("label", List.of(name + ":" + value));
    }

    /** Selects the tasks with an idempotency key. */
    public TaskFilter key(String key) {
        return add("idempotencyKey", List.of(key));
    }

    /** Selects the tasks of a worker. */
    public TaskFilter worker(String id) {
        return add("workerId", List.of(id));
    }

    /** Selects the tasks of a schedule. */
    public TaskFilter schedule(String name) {
        return add("scheduleId", List.of(name));
    }

    /** Selects the tasks of a batch and of its descendants. */
    public TaskFilter batch(String id) {
        return add("batchId", List.of(id));
    }

    /** Selects the tasks whose error contains a text. */
    public TaskFilter errorContains(String text) {
        return add("errorContains", List.of(text));
    }

    /** Selects the dead letters of a {@link DeadLetters.Group}. */
    public TaskFilter fingerprint(String fingerprint) {
        return add("fingerprint", List.of(fingerprint));
    }

    /** Selects the tasks that were created between two times. Each can be null, but an operation needs one. */
    public TaskFilter created(Instant after, Instant before) {
        return between("created", after, before);
    }

    /** Selects the tasks that ended between two times. Each can be null, but an operation needs one. */
    public TaskFilter finished(Instant after, Instant before) {
        return between("finished", after, before);
    }

    Map<String, List<String>> parameters() {
        return conditions.parameters();
    }

    /** Returns the conditions of an operation. Refuses a range without a bound, which would exclude no task. */
    Map<String, List<String>> ofOperation() {
        if (unbounded != null) {
            throw CodeqException.invalid("both times of the condition " + unbounded + " are null; pass one, or omit the condition");
        }
        return parameters();
    }

    private TaskFilter between(String event, Instant after, Instant before) {
        if (after == null && before == null) {
            unbounded = event;
        }
        Wire.object(event + "After", after, event + "Before", before).forEach((name, time) -> add(name, List.of(time)));
        return this;
    }

    private TaskFilter add(String name, List<?> values) {
        conditions.add(name, values);
        return this;
    }
}

package codeq;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;

/**
 * A group of up to 10,000 tasks that can depend on each other and have a common end; {@link Batches#addAll} adds more.
 * The tasks cannot have idempotency keys.
 */
public final class NewBatch {
    /**
     * What a redrive does with the tasks and callbacks that followed from the failure.
     * The default is {@link #REPEAT}.
     */
    public enum OnRedrive {
        /** They run again. */
        REPEAT,
        /** They do not run again, and the batch creates each callback once. */
        KEEP
    }

    final List<BatchTask> tasks = new ArrayList<>();
    private final Map<String, String> labels = new TreeMap<>();
    private final Map<String, NewTask> callbacks = new LinkedHashMap<>();
    private String name;
    private boolean isOpen;
    private String onRedrive;
    String key;
    WhenFull whenFull;

    /** Returns a batch without tasks. */
    public NewBatch() {}

    /** Adds a task that depends on no other one. */
    public NewBatch task(NewTask task) {
        return task(null, task);
    }

    /**
     * Adds a task.
     *
     * @param name the name by which later tasks depend on this one, or null
     * @param dependsOn the names of earlier tasks that must complete first
     */
    public NewBatch task(String name, NewTask task, String... dependsOn) {
        return task(BatchTask.of(task).name(name).dependsOn(dependsOn));
    }

    /** Adds a task with any dependencies. */
    public NewBatch task(BatchTask task) {
        tasks.add(task);
        return this;
    }

    /** Sets the name, by which lists find the batch. It need not be unique. */
    public NewBatch name(String name) {
        this.name = name;
        return this;
    }

    /** Adds a label, by which lists find the batch. */
    public NewBatch label(String name, String value) {
        labels.put(name, value);
        return this;
    }

    /** Sets the task that the server creates when no task of the batch runs or can start. */
    public NewBatch whenEnded(NewTask task) {
        callbacks.put("ended", task);
        return this;
    }

    /** Sets the task that the server creates when all tasks have completed. */
    public NewBatch whenSucceeded(NewTask task) {
        callbacks.put("succeeded", task);
        return this;
    }

    /** Sets the task that the server creates when the first task has failed or is dead. */
    public NewBatch whenDied(NewTask task) {
        callbacks.put("died", task);
        return this;
    }

    /** Allows {@link Batches#add}, until {@link Batches#seal} is called. */
    public NewBatch open() {
        isOpen = true;
        return this;
    }

    /** Sets the idempotency key of the batch. Without a key, each call generates one. */
    public NewBatch key(String key) {
        this.key = key;
        return this;
    }

    /** Sets what a redrive repeats. It also applies to the child batches, which cannot have a rule of their own. */
    public NewBatch onRedrive(OnRedrive rule) {
        onRedrive = rule.name().toLowerCase(Locale.ROOT);
        return this;
    }

    /** Sets what happens if a queue is full. It does not apply to the tasks that are added later. */
    public NewBatch whenFull(WhenFull rule) {
        whenFull = rule;
        return this;
    }

    /** Returns the tasks in the format of the API. */
    Stream<Json.Raw> wireTasks(Codeq codeq) {
        return tasks.stream().map(task -> task.wire(codeq));
    }

    /** Returns the other fields of the batch in the format of the API. The key and {@code whenFull} belong to the request. */
    Map<String, Object> wireOptions(Codeq codeq) {
        var called = new LinkedHashMap<String, Object>();
        callbacks.forEach((when, task) -> called.put(when, task.wire(codeq)));
        return Wire.object(
                "name", name, "labels", labels.isEmpty() ? null : labels, "callbacks", called.isEmpty() ? null : called,
                "open", isOpen ? true : null, "onRedrive", onRedrive);
    }
}

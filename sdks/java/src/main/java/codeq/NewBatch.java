package codeq;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A group of tasks that can depend on each other and have a common end. The tasks cannot have idempotency keys. */
public final class NewBatch {
    private final List<Member> members = new ArrayList<>();
    private final Map<String, NewTask> callbacks = new LinkedHashMap<>();
    private boolean isOpen;
    String key;

    private record Member(String name, NewTask task, List<String> dependsOn) {}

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
        members.add(new Member(name, task, List.of(dependsOn)));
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

    /** Returns the batch in the format of the API. */
    Map<String, Object> wire(Codeq codeq) {
        var tasks = members.stream().map(member -> {
            var task = member.task().wire(codeq);
            task.putAll(Wire.object("name", member.name(), "dependsOn", member.dependsOn().isEmpty() ? null : member.dependsOn()));
            return task;
        }).toList();
        var called = new LinkedHashMap<String, Object>();
        callbacks.forEach((when, task) -> called.put(when, task.wire(codeq)));
        return Wire.object("tasks", tasks, "callbacks", called.isEmpty() ? null : called, "open", isOpen ? true : null);
    }
}

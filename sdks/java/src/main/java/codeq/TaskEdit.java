package codeq;

import java.time.Instant;
import java.util.Map;

/**
 * Changes to a task that waits or is a dead letter; see {@link Task#edit}. They have no effect before {@link #apply}.
 */
public final class TaskEdit {
    private final Task task;
    private final Map<String, Object> changes = Wire.object();

    TaskEdit(Task task) {
        this.task = task;
    }

    /** Replaces the payload. */
    public TaskEdit payload(Object payload) {
        return set("payload", task.codeq.written(payload));
    }

    /** Sets the priority, 0 to 9. */
    public TaskEdit priority(int priority) {
        return set("priority", priority);
    }

    /** Sets the number of attempts after which the task becomes a dead letter. */
    public TaskEdit maxAttempts(int maxAttempts) {
        return set("maxAttempts", maxAttempts);
    }

    /** Sets the time at which the task becomes ready. */
    public TaskEdit runAt(Instant time) {
        return set("runAt", time);
    }

    /** Sets the URL that the server calls when the task has ended. */
    public TaskEdit webhook(String url) {
        return set("webhook", url);
    }

    /** Keeps or clears the saved state. */
    public TaskEdit savedState(SavedStateRule rule) {
        return set("savedState", rule.wire());
    }

    /** Changes the task and returns it. */
    public Task apply() {
        return task.codeq.sendForTask(Call.write("PATCH", Call.task(task.id(), ""), changes));
    }

    private TaskEdit set(String name, Object value) {
        changes.put(name, value);
        return this;
    }
}

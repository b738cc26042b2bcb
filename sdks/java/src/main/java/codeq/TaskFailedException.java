package codeq;

import java.util.Locale;

/** A task ended without a result: it failed, used up its attempts, or was cancelled. */
public final class TaskFailedException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final transient Task task;

    TaskFailedException(Task task) {
        super("task " + task.id() + " is " + task.state().name().toLowerCase(Locale.ROOT)
                + (task.error() == null ? "" : ": " + task.error()));
        this.task = task;
    }

    /** Returns the task, with {@link Task#errorType} and {@link Task#errorStack}. */
    public Task task() {
        return task;
    }
}

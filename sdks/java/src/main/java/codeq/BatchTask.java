package codeq;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;

/**
 * A task of a new batch, with its dependencies. The task cannot have an idempotency key.
 *
 * <pre>{@code
 * BatchTask.of(NewTask.of("report", "sales")).dependsOn("orders").dependsOn("returns", BatchTask.IfFailed.RUN);
 * }</pre>
 */
public final class BatchTask {
    /** What happens to a task if one of its dependencies fails, is dead or is cancelled. */
    public enum IfFailed {
        /** The task waits until the dependency is redriven and completes. */
        WAIT,
        /** The task is cancelled. */
        CANCEL,
        /** The task starts, and finds the failure in {@link Task.Dependency#state}. */
        RUN
    }

    private final NewTask task;
    private String name;
    /** Names, and an object for each dependency with a rule of its own. */
    private final List<Object> dependsOn = new ArrayList<>();
    private boolean dependsOnAll;
    private IfFailed ifFailed;
    String key;

    private BatchTask(NewTask task) {
        this.task = task;
    }

    /** Returns a task without a name and without dependencies. */
    public static BatchTask of(NewTask task) {
        return new BatchTask(task);
    }

    /** Sets the name by which later tasks of the batch depend on this one. */
    public BatchTask name(String name) {
        this.name = name;
        return this;
    }

    /** Identifies a task that a handler adds in all its attempts, in place of the content. */
    public BatchTask key(String key) {
        this.key = key;
        return this;
    }

    /** Adds the names of earlier tasks that must complete first. A task can have 100 dependencies. */
    public BatchTask dependsOn(String... names) {
        dependsOn.addAll(List.of(names));
        return this;
    }

    /** Adds a dependency with a rule that replaces that of {@link #ifFailed}. */
    public BatchTask dependsOn(String name, IfFailed rule) {
        dependsOn.add(Wire.object("name", name, "ifFailed", text(rule)));
        return this;
    }

    /**
     * Makes the task wait until the batch is sealed and its other tasks have completed, including those that handlers
     * add. It does not wait for other tasks with this option or their dependents. See {@link Job#batchResults}.
     */
    public BatchTask dependsOnAll() {
        dependsOnAll = true;
        return this;
    }

    /** Sets the rule for all dependencies. Default: {@link IfFailed#WAIT}. */
    public BatchTask ifFailed(IfFailed rule) {
        ifFailed = rule;
        return this;
    }

    /** Returns the task in the format of the API. */
    Json.Raw wire(Codeq codeq) {
        var wire = task.wire(codeq);
        wire.putAll(Wire.object(
                "name", name, "dependsOn", dependsOn.isEmpty() ? null : dependsOn, "dependsOnAll", dependsOnAll ? true : null,
                "ifFailed", text(ifFailed), "key", key));
        return new Json.Raw(Client.writeBody(wire));
    }

    private static String text(IfFailed rule) {
        return rule == null ? null : rule.name().toLowerCase(Locale.ROOT);
    }
}

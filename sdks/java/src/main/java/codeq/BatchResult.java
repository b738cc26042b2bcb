package codeq;

import java.lang.reflect.Type;

/** The outcome of a task of a batch, or of a child batch; see {@link Batches#results}. */
public final class BatchResult {
    private final Codeq codeq;
    private final Wire.BatchResultData data;

    BatchResult(Codeq codeq, Wire.BatchResultData data) {
        this.codeq = codeq;
        this.data = data;
    }

    /** Returns its number in the batch. */
    public int number() {
        return data.number();
    }

    /** Returns its name in the batch, or null. */
    public String name() {
        return data.name();
    }

    /** Returns its queue, or null for a child batch. */
    public String queue() {
        return data.command();
    }

    /** Returns the number of the task that has added it, or null. */
    public Integer parent() {
        return data.parent();
    }

    /** Returns the state in which it has ended. */
    public TaskState state() {
        return TaskState.of(data.state());
    }

    /** Returns the id of the task, or null for a child batch and for a task that was never created. */
    public String taskId() {
        return data.taskId();
    }

    /** Returns the id of the child batch, or null for a task. */
    public String childBatchId() {
        return data.childBatchId();
    }

    /** Returns whether the task has completed, but the server no longer keeps its result. */
    public boolean isResultOmitted() {
        return data.resultOmitted();
    }

    /** Returns the error of a task that has not completed, or null. */
    public String error() {
        return data.error();
    }

    /** Returns whether the batch continues without the task. Its state is {@link TaskState#CANCELLED}. */
    public boolean isSkipped() {
        return data.skipped();
    }

    /** Returns whether it is a child batch that has succeeded without a final task. */
    public boolean hasNoResult() {
        return data.noResult();
    }

    /**
     * Parses the result as {@link Task#result(Class)} does. Without {@link Batches.Include#CHILDREN}, it returns null
     * for a child batch.
     *
     * @throws CodeqException if the result is missing, or with the task's error if the task has not completed
     */
    public <T> T result(Class<T> type) {
        return parse(type);
    }

    /** Parses the result into a generic type. */
    public <T> T result(JsonType<T> type) {
        return parse(type.type);
    }

    <T> T parse(Type type) {
        if (isSkipped() || hasNoResult()) {
            var why = isSkipped() ? "it was skipped" : "it is a child batch without a final task";
            throw CodeqException.invalid("task number " + number() + " of the batch has no result: " + why);
        } else if (state() != TaskState.COMPLETED) {
            var why = "it is " + data.state() + (error() == null ? "" : ": " + error());
            throw CodeqException.invalid("task number " + number() + " of the batch has no result: " + why);
        } else if (isResultOmitted()) {
            throw CodeqException.invalid("the server no longer keeps the result of task number " + number() + " of the batch");
        }
        return new Values(codeq, taskId()).result(data.result(), type);
    }
}

package codeq;

/**
 * One of the tasks that a handler of {@link Worker.Builder#handleMany} processes. By default it completes without a
 * result.
 */
public final class JobItem<P> {
    private final P payload;
    private final Job job;
    Object result;
    Exception error;

    JobItem(P payload, Job job) {
        this.payload = payload;
        this.job = job;
    }

    /** Returns the payload of the task. */
    public P payload() {
        return payload;
    }

    /** Returns the attempt. */
    public Job job() {
        return job;
    }

    /** Sets the result of the task. */
    public void result(Object value) {
        result = value;
    }

    /** Ends the attempt as if the handler of this task alone had thrown {@code exception}. */
    public void fail(Exception exception) {
        error = exception;
    }
}

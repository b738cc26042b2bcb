package codeq;

import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;

/**
 * The attempt that a handler processes.
 *
 * <p>If the handler should stop, the worker interrupts its thread and {@link #isCancelled} returns true. {@link #cancelReason} says why.
 */
public final class Job {
    /** Why a handler should stop. */
    public enum CancelReason {
        /** Another worker may have the task already. Cause no further effects; the server will most likely refuse the result. */
        LEASE_LOST,
        /** A client cancelled the task. If the handler throws an exception, the task ends as cancelled. */
        TASK_CANCELLED,
        /** The worker is stopping. If the handler throws an exception, the task returns to its queue and the attempt does not count. */
        WORKER_STOPPING
    }

    private final Task task;
    private volatile CancelReason reason;
    private volatile boolean isTimedOut;
    private final Slots slots;
    private final long received = System.nanoTime();
    private final List<Map<String, Object>> artifacts = new ArrayList<>();
    /** Replaces the interruption of the thread, or is null. */
    private Runnable onCancel;
    /** The thread that runs the handler, or null. */
    private Thread thread;

    Job(Task task, Slots slots) {
        this.task = task;
        this.slots = slots;
    }

    /** Returns the task. */
    public Task task() {
        return task;
    }

    /** Returns the id of the task. */
    public String id() {
        return task.id();
    }

    /** Returns the number of this attempt. The first one is 1. */
    public int attempt() {
        return task.attempts();
    }

    /**
     * Records the progress of the task, which clients see. The handler can ignore an exception.
     *
     * @param percent 0 to 100
     * @param text a remark for people
     */
    public void progress(int percent, String text) {
        task.codeq.progress(task, percent, text);
    }

    /** Adds a file to the result. The worker sends it if the task completes. {@code contentType} can be null. */
    public synchronized void attach(String name, String contentType, byte[] content) {
        artifacts.add(Wire.object("name", name, "contentType", contentType, "contentBase64", Base64.getEncoder().encodeToString(content)));
    }

    /** Adds a file that the program has stored at a URL to the result. */
    public synchronized void attach(String name, String contentType, URI url) {
        artifacts.add(Wire.object("name", name, "contentType", contentType, "url", url.toString()));
    }

    /**
     * Returns whether the handler should stop because the time of {@link NewTask#attemptTimeout} is almost over. The
     * lease ends with that time, so the reason is {@link CancelReason#LEASE_LOST}.
     */
    public boolean isTimedOut() {
        return isTimedOut;
    }

    /** Returns whether the handler should stop. */
    public boolean isCancelled() {
        return reason != null;
    }

    /** Returns why the handler should stop, or null. */
    public CancelReason cancelReason() {
        return reason;
    }

    /** Interrupts the handler. Only the first reason counts. */
    synchronized void cancel(CancelReason because) {
        if (reason == null) {
            reason = because;
            if (onCancel != null) {
                onCancel.run();
            } else if (thread != null) {
                thread.interrupt();
            }
        }
    }

    synchronized void timeOut() {
        isTimedOut |= reason == null;
        cancel(CancelReason.LEASE_LOST);
    }

    /** Makes a cancellation, also an earlier one, run {@code action} instead of interrupting this thread. */
    synchronized void onCancel(Runnable action) {
        onCancel = action;
        if (reason != null) {
            Thread.interrupted();
            action.run();
        }
    }

    boolean isWorkerStopping() {
        return slots.isStopping();
    }

    /** Returns the time since the arrival of the task. */
    Duration age() {
        return Duration.ofNanos(System.nanoTime() - received);
    }

    synchronized List<Map<String, Object>> artifacts() {
        return List.copyOf(artifacts);
    }

    /** Records that this thread runs the handler. */
    synchronized void begin() {
        thread = Thread.currentThread();
        if (reason != null) {
            thread.interrupt();
        }
    }

    /** Records that the handler has returned, and clears an interruption that was meant for it. */
    synchronized void end() {
        thread = null;
        Thread.interrupted();
    }

    /** Returns an exception with the stack of the running handler. */
    synchronized Throwable where(String message) {
        var place = new IllegalStateException(message);
        place.setStackTrace(thread == null ? new StackTraceElement[0] : thread.getStackTrace());
        return place;
    }

    /** Returns whether the handler has called {@link System#exit}, which never returns. */
    boolean isExiting() {
        return Arrays.stream(where(null).getStackTrace())
                .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime") && frame.getMethodName().equals("exit"));
    }
}

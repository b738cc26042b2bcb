package codeq;

import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Stream;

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
        /**
         * The worker is stopping. If the handler throws an exception, the task returns to its queue and the attempt does
         * not count, except with {@link Worker.Builder#countInterrupted}.
         */
        WORKER_STOPPING
    }

    /** A step without a value; see {@link Job#step(String, Action)}. */
    @FunctionalInterface
    public interface Action {
        /** Does the work of the step. */
        void run() throws Exception;
    }

    /** The jobs whose handler the current thread runs, or null. */
    static final ThreadLocal<List<Job>> OF_THREAD = new ThreadLocal<>();

    /** The end of the lease, as {@link System#nanoTime}. {@link Leases} sets it. */
    volatile long leaseEnd;

    private final Task task;
    private volatile CancelReason reason;
    private volatile boolean isTimedOut;
    final Slots slots;
    private final LogSender logSender;
    private final long received = System.nanoTime();
    private final List<Map<String, Object>> artifacts = new ArrayList<>();
    /** Null until the handler uses it. */
    private SavedState savedState;
    /** Null until the handler adds one. */
    private Children children;
    /** Null until the first line. */
    private LogSender.Log log;
    private boolean isLogClosed;
    /** Replaces the interruption of the thread, or is null. */
    private Runnable onCancel;
    /** The thread that runs the handler, or null. */
    private Thread thread;
    private volatile boolean hasBegun;

    Job(Task task, Slots slots, LogSender logSender) {
        this.task = task;
        this.slots = slots;
        this.logSender = logSender;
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
     * Records the progress of the task, which clients see. The handler can ignore an exception. If the task was
     * cancelled or its lease is lost, the call interrupts the handler, and {@link #isCancelled} returns true.
     *
     * @param percent 0 to 100
     * @param text a remark for people
     */
    public void progress(int percent, String text) {
        try {
            if (task.codeq.progress(task, percent, text)) {
                cancel(CancelReason.TASK_CANCELLED);
            }
        } catch (CodeqException refusal) {
            if (refusal.isLeaseLost()) {
                cancel(CancelReason.LEASE_LOST);
            }
            throw refusal;
        }
    }

    /**
     * Adds a line with the UTC time to the log of this attempt. It never waits for the server and never fails. The server
     * keeps the first 4 KiB and the last 12 KiB, and no lines after the attempt has ended. See also {@link TaskLogHandler}.
     */
    public synchronized void log(String text) {
        if (isLogClosed) {
            return;
        } else if (log == null) {
            log = logSender.open(this);
        }
        log.add(String.valueOf(text));
    }

    /** Sends the last lines of the log. */
    void closeLog() {
        synchronized (this) {
            isLogClosed = true;
        }
        if (log != null) {
            log.close();
        }
    }

    /**
     * Adds tasks to the batch of this task, even if it is sealed.
     *
     * <p>A later attempt adds only the tasks that are new. Equal calls have one effect. A task that contains the time,
     * a random value or a set without a fixed order needs a {@link BatchTask#key}.
     *
     * @throws CodeqException with the code {@link CodeqException#NOT_IN_BATCH} if this task has no batch
     */
    public void addTasks(List<BatchTask> tasks) {
        addTasks(null, tasks);
    }

    /**
     * Adds tasks with a key for the whole call. Only the first call of this task with a key has an effect. The key
     * has at most 120 bytes.
     */
    public void addTasks(String key, List<BatchTask> tasks) {
        addTasks(key, tasks, null);
    }

    /** Adds tasks with a rule for full queues. {@code key} and {@code whenFull} can be null. */
    public void addTasks(String key, List<BatchTask> tasks, WhenFull whenFull) {
        children().addTasks(key, tasks, whenFull);
    }

    /**
     * Creates a child batch, which counts as one task in the batch of this task. It cannot be open. As with
     * {@link #addTasks(List)}, this task creates it only once: for each {@link NewBatch#key}, or else for each content.
     * Without a key, a later attempt extends it if it has the same name, labels and callbacks and shares a task with it.
     */
    public Batches.Batch addBatch(NewBatch batch) {
        return children().addBatch(null, batch);
    }

    /** Creates the child batch that {@code batchKey} identifies. A later call adds the tasks that it lacks. */
    public Batches.Batch addOrExtendBatch(String batchKey, NewBatch batch) {
        return children().addBatch(batchKey, batch);
    }

    private synchronized Children children() {
        if (children == null) {
            children = new Children(this);
        }
        return children;
    }

    /** Returns {@link Batches#results} of the batch of this task, and reads their pages as they are needed. */
    public Stream<BatchResult> batchResults() {
        return batchResultsWith();
    }

    /** Returns {@link Batches#resultsWith} of the batch of this task. */
    public Stream<BatchResult> batchResultsWith(Batches.Include... more) {
        return task.codeq.batches().resultsWith(batchId(), more).all();
    }

    /** Returns {@link Batches#resultsOf} of the batch of this task. */
    public Stream<BatchResult> batchResultsOf(List<String> queues, Batches.Include... more) {
        return task.codeq.batches().resultsOf(batchId(), queues, more).all();
    }

    private String batchId() {
        if (task.batchId() == null) {
            throw new CodeqException(CodeqException.NOT_IN_BATCH, "task " + id() + " belongs to no batch", true, null);
        }
        return task.batchId();
    }

    /** Returns the value that this attempt or an earlier one has saved under a name, unless that is null. */
    public <T> Optional<T> saved(String name, Class<T> type) {
        return savedState().get(name, type);
    }

    /** Returns a saved value as a generic type. */
    public <T> Optional<T> saved(String name, JsonType<T> type) {
        return savedState().get(name, type.type);
    }

    /**
     * Stores a value for the later attempts of this task. It also does so if the thread is interrupted, so that a
     * handler can save its position when the worker stops.
     *
     * @throws JobException that fails the task without a retry, if its names and values would exceed 64 KiB together
     */
    public void save(String name, Object value) {
        savedState().save(name, value);
    }

    /**
     * Returns the value that is saved under a name. If there is none, calls {@code body} and saves its value as
     * {@link #save} does. Each attempt gets the value as it is parsed from JSON. A step runs again if the attempt ends
     * between {@code body} and the save.
     *
     * @throws JobException that fails the task without a retry, if this attempt has another step with the same name
     *         that has not failed
     */
    public <T> T step(String name, Class<T> type, Callable<? extends T> body) throws Exception {
        return savedState().step(name, type, body);
    }

    /** Runs a step whose value has a generic type. */
    public <T> T step(String name, JsonType<T> type, Callable<? extends T> body) throws Exception {
        return savedState().step(name, type.type, body);
    }

    /** Runs a step without a value. */
    public void step(String name, Action body) throws Exception {
        step(name, Json.Raw.class, () -> {
            body.run();
            return null;
        });
    }

    private synchronized SavedState savedState() {
        if (savedState == null) {
            savedState = new SavedState(this);
        }
        return savedState;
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
        hasBegun = true;
        OF_THREAD.set(List.of(this));
        if (reason != null) {
            thread.interrupt();
        }
    }

    /** Returns whether the handler was called. An executor of the program can delay that. */
    boolean hasBegun() {
        return hasBegun;
    }

    /** Records that the handler has returned, and clears an interruption that was meant for it. */
    synchronized void end() {
        thread = null;
        OF_THREAD.set(null);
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

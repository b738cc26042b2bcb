package codeq;

import codeq.JobAttempt.Outcome;
import java.lang.System.Logger.Level;
import java.lang.reflect.Type;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;

/**
 * Claims tasks and runs a handler for each. Create it with {@link Codeq#worker}.
 *
 * <p>A running worker keeps the program alive. {@link #close} stops it: it claims no more tasks, finishes the running ones and reports
 * their outcomes. The worker also stops in this way if the program ends, for example after SIGTERM.
 *
 * <p>If an operator drains the worker, it claims no more tasks, waits for running handlers without a time limit, and stops.
 *
 * <p>If the server refuses its claims, the worker stops and {@link #join} throws. If the program has nothing else to do
 * then, it ends with status 1.
 *
 * <p>The worker writes to the {@link System.Logger} named {@code codeq}.
 */
public final class Worker implements AutoCloseable {
    static final System.Logger LOG = System.getLogger("codeq");
    private static final int DEFAULT_SLOTS = 8;
    private static final int DEFAULT_MAX_OVERDUE = 100;
    /** The most slots for which handlers get threads of the system. Virtual threads that compute delay each other. */
    private static final int PLATFORM_THREADS = 256;
    /** The time for handlers to return after their interruption. With the default grace, a stop ends before Kubernetes's 30 s. */
    private static final Duration STOP_TIME = Duration.ofSeconds(3);
    /** The time for the last reports and releases. */
    private static final Duration LAST_REPORTS = Duration.ofSeconds(5);

    private final Codeq codeq;
    private final Duration grace;
    private final LocalWorkers.Subscription subscription;
    private final ExecutorService ownExecutor;
    private final Slots slots;
    private final Claims claims;
    private final Leases leases;
    private final Reports reports;
    private final LogSender logSender;
    private final Attempts attempts;
    /** Null if the worker declares no schedules. */
    private final ScheduleKeeper keeper;
    private final CountDownLatch stopped = new CountDownLatch(1);
    private final Thread exitHook = new Thread(this::closeAtExit, "codeq-exit");
    /** The error that ended the worker, or null. */
    private final AtomicReference<CodeqException> failure = new AtomicReference<>();
    /** Whether the program has learned of that error from {@link Builder#start} or {@link #join}, or will. */
    private volatile boolean isObserved;
    private volatile boolean haveHandlersReturned;

    /**
     * The number of tasks that a worker processed, by outcome.
     *
     * @param completed tasks with a result
     * @param failed tasks that ended without a result: failed, dead after the last attempt, or cancelled
     * @param retried failed attempts that are repeated
     * @param released tasks that returned to their queues; their attempts do not count
     * @param lost tasks whose outcome the server did not accept; another worker repeats them
     */
    public record Summary(long completed, long failed, long retried, long released, long lost) {}

    /** Processes a task and returns its result. */
    @FunctionalInterface
    public interface Handler<P> {
        /**
         * Processes a task.
         *
         * @return the result, any value that the client's {@link Json} converter can write, or null
         * @throws Exception to repeat the task after a pause; see {@link JobException} for other outcomes
         */
        Object handle(P payload) throws Exception;
    }

    /** Processes a task that has no result. */
    @FunctionalInterface
    public interface Consumer<P> {
        /**
         * Processes a task.
         *
         * @throws Exception to repeat the task after a pause; see {@link JobException} for other outcomes
         */
        void accept(P payload) throws Exception;
    }

    /** A {@link Handler} that uses the {@link Job}, for example to read the number of the attempt. */
    @FunctionalInterface
    public interface JobHandler<P> {
        /** See {@link Handler#handle}. */
        Object handle(P payload, Job job) throws Exception;
    }

    /** A {@link Consumer} that uses the {@link Job}, for example to read the number of the attempt. */
    @FunctionalInterface
    public interface JobConsumer<P> {
        /** See {@link Consumer#accept}. */
        void accept(P payload, Job job) throws Exception;
    }

    /** Processes many tasks at once. */
    @FunctionalInterface
    public interface ManyHandler<P> {
        /**
         * Processes tasks.
         *
         * @throws Exception for all items that have not failed by {@link JobItem#fail}
         */
        void handle(List<JobItem<P>> items) throws Exception;
    }

    /** Options of a worker. */
    public static final class Builder {
        private final Codeq codeq;
        private final Client client;
        private final Map<String, Function<Job, Callable<Object>>> handlers = new HashMap<>();
        private final List<JobMiddleware> middleware = new ArrayList<>();
        private final List<java.util.function.Consumer<JobAttempt>> hooks = new ArrayList<>();
        /** Null for the default. */
        private Integer slots;
        /** Null for the default. */
        private Integer maxOverdue;
        /** The most tasks that a handler takes at once. */
        private int largestGroup = 1;
        private String instance;
        private Duration lease = Duration.ofSeconds(30);
        private Duration grace = Duration.ofSeconds(25);
        private boolean countsInterrupted;
        private Executor executor;
        private String owner;
        private List<Schedules.Definition> schedules;

        Builder(Codeq codeq, Client client) {
            this.codeq = codeq;
            this.client = client;
        }

        /** Sets the handler for the tasks of a queue. A task whose payload does not match the type fails without a retry. */
        public <P> Builder handle(String queue, Class<P> type, Handler<P> handler) {
            return handle(queue, type, handler == null ? null : (payload, job) -> handler.handle(payload));
        }

        /** Sets a handler that uses the {@link Job}. */
        public <P> Builder handle(String queue, Class<P> type, JobHandler<P> handler) {
            return add(queue, type, handler);
        }

        /** Sets a handler whose payload has a generic type, such as {@code List<Order>}. */
        public <P> Builder handle(String queue, JsonType<P> type, JobHandler<P> handler) {
            return add(queue, type == null ? null : type.type, handler);
        }

        /**
         * Sets a handler that processes up to {@code size} tasks of a queue at once, for example in one database
         * statement. After the first task, the worker waits for further ones for at most {@code wait}.
         *
         * <p>The handler is interrupted when all its jobs are cancelled. Each task occupies a slot and passes the
         * middleware. Without {@link #slots}, the worker has at least {@code size} slots.
         */
        public <P> Builder handleMany(String queue, Class<P> type, int size, Duration wait, ManyHandler<P> handler) {
            if (size < 1 || wait == null || wait.isNegative()) {
                throw CodeqException.invalid("invalid size " + size + " or wait " + wait + ": expected at least 1 and 0");
            }
            largestGroup = Math.max(largestGroup, size);
            return add(queue, type, handler == null ? null : new Gatherer<>(size, wait, handler));
        }

        private <P> Builder add(String queue, Type type, JobHandler<P> handler) {
            if (queue == null || type == null || handler == null) {
                throw CodeqException.invalid("the queue, the type or the handler is null");
            } else if (handlers.putIfAbsent(queue, job -> () -> handler.handle(payload(job.task(), type), job)) != null) {
                throw CodeqException.invalid("the worker has two handlers for queue \"" + queue + "\"");
            }
            return this;
        }

        private static <P> P payload(Task task, Type type) {
            try {
                return task.values().payload(task.data.payload(), type);
            } catch (CodeqException mismatch) {
                throw JobException.fail(mismatch.getMessage(), mismatch);
            }
        }

        /** Sets a handler without a result for the tasks of a queue. */
        public <P> Builder consume(String queue, Class<P> type, Consumer<P> consumer) {
            return consume(queue, type, consumer == null ? null : (payload, job) -> consumer.accept(payload));
        }

        /** Sets a handler without a result that uses the {@link Job}. */
        public <P> Builder consume(String queue, Class<P> type, JobConsumer<P> consumer) {
            return handle(queue, type, consumer == null ? null : (payload, job) -> {
                consumer.accept(payload, job);
                return null;
            });
        }

        /** Sets the number of tasks that the worker processes at the same time. Default: 8. */
        public Builder slots(int slots) {
            this.slots = slots;
            return this;
        }

        /**
         * Limits the handlers that run without a slot. A handler is overdue if it still runs at the end of its
         * {@link NewTask#attemptTimeout}, or 5 s after its lease has ended. Java cannot end a thread, so the worker
         * fails the attempt, frees the slot and discards what the handler returns later. Beyond the limit, overdue
         * handlers keep their slots until they return. Default: 100, or 0 with an {@link #executor}, which may have no
         * more threads than slots.
         */
        public Builder maxOverdue(int limit) {
            if (limit < 0) {
                throw CodeqException.invalid("invalid limit of overdue handlers " + limit + ": expected 0 or more");
            }
            maxOverdue = limit;
            return this;
        }

        /**
         * Sets the time after which another worker gets a task if this one crashes. The worker extends the leases of running tasks.
         * Default: 30 s.
         */
        public Builder lease(Duration length) {
            lease = length;
            return this;
        }

        /**
         * Sets how long {@link Worker#close} waits for running handlers. Then it interrupts them and waits 3 s more. Default: 25 s.
         */
        public Builder grace(Duration longest) {
            grace = longest;
            return this;
        }

        /**
         * Sets whether an attempt fails if the stop of the worker interrupts it, as after a crash. A task with one
         * attempt then becomes a dead letter and does not run again. A handler can still throw
         * {@link JobException#release()}. Default: the task returns to its queue, and the attempt does not count.
         */
        public Builder countInterrupted(boolean counts) {
            countsInterrupted = counts;
            return this;
        }

        /**
         * Sets the name by which the server tells this process from others with the same token: up to 64 letters,
         * digits and {@code ._:-}. The policy {@code maxConsumers} counts these names. Default: the host and the
         * process id.
         */
        public Builder instance(String name) {
            instance = name;
            return this;
        }

        /**
         * Declares all schedules of an owner while the worker runs; see {@link Schedules#keepDeclared}. The token needs
         * the right to set schedules.
         */
        public Builder schedules(String owner, List<Schedules.Definition> schedules) {
            this.owner = owner;
            this.schedules = List.copyOf(schedules);
            return this;
        }

        /** Adds middleware to all handlers. The first one is the outermost. */
        public Builder use(JobMiddleware next) {
            middleware.add(Objects.requireNonNull(next));
            return this;
        }

        /**
         * Adds a hook that the worker calls after the server has answered the report of an attempt, for example for
         * metrics or an error tracker. Slow hooks delay further tasks, and the worker logs their exceptions.
         */
        public Builder onAttempt(java.util.function.Consumer<JobAttempt> hook) {
            hooks.add(Objects.requireNonNull(hook));
            return this;
        }

        /** Sets the executor for handlers. Default: a pool of threads, or virtual threads for more than 256 slots. */
        public Builder executor(Executor executor) {
            this.executor = executor;
            return this;
        }

        /**
         * Starts the worker, and waits for the answer to its first claim.
         *
         * @throws CodeqException if the server refuses the claim, for example because of the token. If no server answers, the worker starts
         *     and tries again.
         */
        public Worker start() {
            int count = slots == null ? Math.max(DEFAULT_SLOTS, largestGroup) : slots;
            if (handlers.isEmpty()) {
                throw CodeqException.invalid("the worker has no handler");
            } else if (count < largestGroup) {
                throw CodeqException.invalid("invalid number of slots " + count + ": expected at least " + largestGroup);
            } else if (lease == null || lease.toMillis() < 1) {
                throw CodeqException.invalid("invalid lease " + lease + ": expected at least 1 ms");
            } else if (grace == null || grace.isNegative()) {
                throw CodeqException.invalid("invalid grace period " + grace + ": expected 0 or more");
            }
            var worker = new Worker(this, count);
            worker.start();
            return worker;
        }
    }

    private Worker(Builder options, int count) {
        codeq = options.codeq;
        keeper = options.schedules == null ? null : codeq.schedules().keeper(options.owner, options.schedules);
        grace = options.grace;
        subscription = new LocalWorkers.Subscription(options.client.endpoints, List.copyOf(options.handlers.keySet()));
        ownExecutor = options.executor == null ? threads(count, "codeq-handler") : null;
        // A thread waits for each result, and the executor of the program may have no more threads than slots.
        slots = new Slots(count, ownExecutor == null ? 0 : count);
        var instance = options.instance == null ? Identity.instance() : options.instance;
        claims = new Claims(options.client, slots, options.handlers.keySet(), options.lease, instance);
        int maxOverdue = Objects.requireNonNullElse(options.maxOverdue, ownExecutor == null ? 0 : DEFAULT_MAX_OVERDUE);
        leases = new Leases(options.client, options.lease, new Overdue(slots, maxOverdue));
        reports = new Reports(options.client);
        logSender = new LogSender(options.client, threads(count, "codeq-log"));
        var handlers = new Attempts.Handlers(
                Map.copyOf(options.handlers), List.copyOf(options.middleware), List.copyOf(options.hooks), options.countsInterrupted);
        var executor = ownExecutor == null ? options.executor : ownExecutor;
        attempts = new Attempts(options.client, handlers, executor, slots, leases, reports, logSender);
    }

    private static ExecutorService threads(int slots, String name) {
        return slots > PLATFORM_THREADS
                ? Executors.newVirtualThreadPerTaskExecutor()
                : Executors.newCachedThreadPool(task -> daemon(task, name));
    }

    static Thread daemon(Runnable task, String name) {
        var thread = new Thread(task, name);
        thread.setDaemon(true);
        return thread;
    }

    private void start() {
        leases.start();
        reports.start();
        codeq.workers().add(this);
        LocalWorkers.RUNNING.add(subscription);
        try {
            Runtime.getRuntime().addShutdownHook(exitHook);
        } catch (IllegalStateException isExiting) {
            LOG.log(Level.DEBUG, "the program is ending");
        }
        claims.start(data -> attempts.begin(new Task(codeq, data)), this::fail);
        if (failure.get() != null) {
            isObserved = true;
            close();
            throw failure.get();
        } else if (keeper != null) {
            keeper.start();
        }
    }

    /** Stops the worker because it cannot claim tasks. */
    private void fail(Throwable cause) {
        var error = cause instanceof CodeqException refusal
                ? refusal
                : new CodeqException(CodeqException.UNAVAILABLE, "the claims have ended: " + cause, true, cause);
        if (error.code().equals("worker_draining")) {
            drain();
            return;
        } else if (!failure.compareAndSet(null, error)) {
            return;
        }
        LOG.log(Level.ERROR, "the worker stops, because it cannot claim tasks", error);
        startClosing(() -> {
            close();
            if (!isObserved && ProgramEnd.isNear()) {
                // The program would end with status 0, and its supervisor would not restart it.
                System.exit(1);
            }
        });
    }

    /** Stops the worker when its running tasks have finished, or when the program stops it before. */
    private void drain() {
        if (!slots.stop()) {
            return;
        }
        LOG.log(Level.INFO, "an operator drains the worker; it stops when its running tasks have finished");
        leases.overdue.freeKeptSlots();
        startClosing(() -> {
            slots.awaitIdleOrClosed();
            close();
        });
    }

    /** Runs {@code closing} in a thread that inherits from a claim's thread that it keeps the program alive. */
    private void startClosing(Runnable closing) {
        try {
            new Thread(closing, "codeq-close").start();
        } catch (OutOfMemoryError noThread) {
            close();
        }
    }

    /**
     * Waits until the worker has stopped, also after an operator has drained it.
     *
     * @throws CodeqException if the worker stopped because the server refused its claims
     */
    public void join() throws InterruptedException {
        isObserved = true;
        stopped.await();
        if (failure.get() != null) {
            throw failure.get();
        }
    }

    /** Stops the worker and waits for running handlers, up to the time of {@link Builder#grace}. Has no effect on a stopped worker. */
    @Override
    public void close() {
        stop(grace);
    }

    private void closeAtExit() {
        // The attempt counts, or the task would end one worker after the other for ever.
        stop(grace, () -> attempts.abandon(Job::isExiting, job -> Verdict.unfinished(job, "the handler called System.exit")));
    }

    /**
     * Stops the worker. It claims no more tasks, waits for running handlers, and reports their outcomes. After {@code grace}, it interrupts
     * handlers that are still running, and waits 3 s more. The tasks of handlers that ignore this return to their queues, or
     * with {@link Builder#countInterrupted} their attempts fail.
     *
     * <p>An idle worker needs up to 2 s, because it waits for the answer to its last claim.
     *
     * @return whether all handlers have returned
     */
    public boolean stop(Duration grace) {
        return stop(grace, () -> {});
    }

    /** {@code whenStopping} runs as soon as the worker starts no more handlers. */
    private boolean stop(Duration grace, Runnable whenStopping) {
        boolean isFirst = slots.close();
        whenStopping.run();
        if (isFirst) {
            try {
                haveHandlersReturned = finish(grace);
            } finally {
                end();
            }
        }
        boolean isInterrupted = false;
        while (stopped.getCount() > 0) {
            try {
                stopped.await();
            } catch (InterruptedException interruption) {
                isInterrupted = true;
            }
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
        return haveHandlersReturned;
    }

    /** Waits for the handlers, claims and reports. Returns whether all handlers have returned. */
    private boolean finish(Duration grace) {
        long begun = System.nanoTime();
        claims.hurry();
        leases.overdue.freeKeptSlots();
        if (!slots.awaitIdle(grace)) {
            leases.interrupt();
            slots.awaitIdle(STOP_TIME);
        }
        // An interrupted thread does not wait for handlers, but it must return their tasks.
        boolean isInterrupted = Thread.interrupted();
        claims.finish(begun);
        boolean areSomeLeft = attempts.abandonAll();
        slots.awaitIdle(LAST_REPORTS);
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
        return !areSomeLeft;
    }

    private void end() {
        if (keeper != null) {
            keeper.close();
        }
        reports.close();
        logSender.close();
        leases.close();
        if (ownExecutor != null) {
            ownExecutor.shutdown();
        }
        codeq.workers().remove(this);
        LocalWorkers.RUNNING.remove(subscription);
        try {
            Runtime.getRuntime().removeShutdownHook(exitHook);
        } catch (IllegalStateException isExiting) {
            LOG.log(Level.DEBUG, "the program is ending");
        }
        stopped.countDown();
    }

    /** Returns whether the worker has stopped: it was closed or drained, or has a {@link #failure}. */
    public boolean isStopped() {
        return stopped.getCount() == 0;
    }

    /** Returns why the worker stops by itself, as {@link #join} throws it, or null. */
    public CodeqException failure() {
        return failure.get();
    }

    /** Returns the number of overdue handlers, for example for a liveness probe; see {@link Builder#maxOverdue}. */
    public int overdue() {
        return leases.overdue.count();
    }

    /** Returns the number of tasks that the worker has processed so far. */
    public Summary summary() {
        long failed = attempts.count(Outcome.FAILED) + attempts.count(Outcome.DEAD) + attempts.count(Outcome.CANCELLED);
        return new Summary(
                attempts.count(Outcome.COMPLETED), failed, attempts.count(Outcome.RETRIED), attempts.count(Outcome.RELEASED),
                attempts.count(Outcome.LOST));
    }
}

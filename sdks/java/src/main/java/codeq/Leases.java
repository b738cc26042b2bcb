package codeq;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * The leases of all tasks in progress. Extends each lease after a third of its length, on threads that handlers cannot block.
 *
 * <p>A lease counts as lost if the server says so, or if it could not be extended within nine tenths of its length. The length counts from
 * the arrival of the claim's answer, or from the sending of the last granted extension.
 */
final class Leases {
    /** The number of checks within a third of a lease. */
    private static final int CHECKS = 4;
    private static final long SHORTEST_CHECK = TimeUnit.MILLISECONDS.toNanos(20);
    private static final long LONGEST_CHECK = TimeUnit.SECONDS.toNanos(5);
    /** The time after its interruption from which the worker logs a handler that still runs. */
    private static final long IGNORED_TIME = TimeUnit.SECONDS.toNanos(5);
    /**
     * The end of an attempt's time limit, at most a tenth of it. The handler has the first half to return, and the
     * worker the second half to report the failure.
     */
    private static final long TIME_TO_STOP = TimeUnit.SECONDS.toNanos(1);

    final Overdue overdue;
    private final Client client;
    private final Duration length;
    private final Set<Lease> held = new HashSet<>();
    private final Thread clock = Worker.daemon(this::keep, "codeq-leases");
    private final ExecutorService calls = Executors.newCachedThreadPool(task -> Worker.daemon(task, "codeq-extend"));
    /** Whether the handlers of new leases are cancelled at once. */
    private boolean isStopping;
    private long nextCheck = System.nanoTime();

    /** The lease of one task. The monitor of {@link Leases} guards its fields. */
    static final class Lease {
        final Job job;
        private long length;
        private long since = System.nanoTime();
        private boolean isAsking;
        /** Whether the worker waits for no handler of the task. */
        private boolean isFinished;
        private boolean isOverdue;
        private final Consumer<Lease> giveUp;
        /** The time at which the handler must stop because of the attempt's time limit. */
        private final long deadline;
        /** The time at which the attempt ends without its handler. */
        private long overdueAt;
        /** The time at which a check found the job cancelled, or null. */
        private Long cancelledAt;
        /** Whether the handler runs long after its interruption. */
        private boolean isIgnored;

        private Lease(Job job, Consumer<Lease> giveUp) {
            this.giveUp = giveUp;
            this.job = job;
            length = TimeUnit.MILLISECONDS.toNanos(job.task().data.leaseMs());
            job.leaseEnd = since + length;
            long limit = (long) (job.task().data.attemptTimeoutSeconds() * 1e9);
            long margin = Math.min(limit / 10, TIME_TO_STOP);
            deadline = since + (limit == 0 ? Client.FOREVER : limit - margin);
            overdueAt = deadline + margin / 2;
        }
    }

    Leases(Client client, Duration length, Overdue overdue) {
        this.overdue = overdue;
        this.client = client;
        this.length = length;
    }

    void start() {
        clock.start();
    }

    void close() {
        clock.interrupt();
        calls.shutdownNow();
    }

    /** {@code giveUp} ends the attempt if its handler becomes overdue. */
    synchronized Lease hold(Job job, Consumer<Lease> giveUp) {
        var lease = new Lease(job, giveUp);
        held.add(lease);
        watch(lease);
        if (isStopping) {
            job.cancel(Job.CancelReason.WORKER_STOPPING);
        }
        return lease;
    }

    /** Records that the handler has returned. Returns false if the worker has ended the attempt before. */
    synchronized boolean finish(Lease lease) {
        if (lease.isOverdue) {
            overdue.remove();
            return false;
        }
        lease.isFinished = true;
        return held.contains(lease);
    }

    synchronized void forget(Lease lease) {
        held.remove(lease);
    }

    /** Interrupts all handlers, because the worker is stopping. */
    synchronized void interrupt() {
        isStopping = true;
        held.forEach(lease -> lease.job.cancel(Job.CancelReason.WORKER_STOPPING));
    }

    /** Forgets the leases of the selected jobs whose handlers have not returned, and returns these jobs. */
    synchronized List<Job> abandon(Predicate<Job> isSelected) {
        var running = held.stream().filter(lease -> !lease.isFinished && isSelected.test(lease.job)).toList();
        running.forEach(held::remove);
        return running.stream().map(lease -> lease.job).toList();
    }

    /** Extends the leases that need it, until the thread is interrupted. */
    private void keep() {
        try {
            while (true) {
                var due = awaitCheck();
                takeOverdue().forEach(lease -> begin(() -> lease.giveUp.accept(lease)));
                for (int from = 0; from < due.size(); from += Call.ITEMS) {
                    var batch = due.subList(from, Math.min(from + Call.ITEMS, due.size()));
                    begin(() -> extend(batch));
                }
            }
        } catch (InterruptedException closing) {
            Worker.LOG.log(Level.DEBUG, "the worker extends no more leases");
        }
    }

    private void begin(Runnable call) {
        try {
            calls.execute(call);
        } catch (RuntimeException | Error refusal) {
            // The system may have no thread left.
            call.run();
        }
    }

    /** Returns the leases whose handlers have become overdue since the last call. */
    private synchronized List<Lease> takeOverdue() {
        long now = System.nanoTime();
        var found = held.stream().filter(lease -> !lease.isFinished && now - lease.overdueAt >= 0).toList();
        for (var lease : found) {
            lease.job.timeOut();
            lease.isFinished = true;
            lease.isOverdue = true;
            overdue.add();
        }
        return found;
    }

    /**
     * Waits for the time of the next check, cancels the handlers that should stop, and returns the leases to extend.
     */
    private synchronized List<Lease> awaitCheck() throws InterruptedException {
        while (nextCheck - System.nanoTime() > 0) {
            TimeUnit.NANOSECONDS.timedWait(this, nextCheck - System.nanoTime());
        }
        var due = new ArrayList<Lease>();
        long now = System.nanoTime();
        nextCheck = now + interval(Client.nanos(length));
        for (var lease : held) {
            if (now - lease.deadline >= 0) {
                lease.job.timeOut();
            }
            long age = now - lease.since;
            boolean isExpired = age >= lease.length / 10 * 9;
            if (isExpired) {
                lease.job.cancel(Job.CancelReason.LEASE_LOST);
            } else {
                watch(lease);
            }
            // The worker gives up a handler that ignores an expired lease only if the server confirms the loss.
            if (age >= lease.length / 3 && !lease.isAsking && (!isExpired || lease.isIgnored && !lease.isFinished)) {
                lease.isAsking = true;
                due.add(lease);
            }
            noteIgnoring(lease, now);
        }
        return due;
    }

    /** Returns the time between two checks of a lease. */
    private static long interval(long length) {
        return Math.min(Math.max(length / (3 * CHECKS), SHORTEST_CHECK), LONGEST_CHECK);
    }

    /** Makes the next check early enough for the length that the server has granted, and for the time limit. */
    private void watch(Lease lease) {
        long now = System.nanoTime();
        long left = lease.job.isCancelled() ? lease.overdueAt - now : lease.deadline - now;
        long needed = now + (lease.isFinished ? interval(lease.length) : Math.min(interval(lease.length), left));
        if (needed - nextCheck < 0) {
            nextCheck = needed;
            notifyAll();
        }
    }

    /** Logs once that a handler still runs long after its interruption. */
    private static void noteIgnoring(Lease lease, long now) {
        if (lease.isFinished || lease.isIgnored || !lease.job.isCancelled()) {
            return;
        } else if (lease.cancelledAt == null) {
            lease.cancelledAt = now;
        } else if (now - lease.cancelledAt >= IGNORED_TIME) {
            lease.isIgnored = true;
            var text = "the handler of " + lease.job.task().attemptName() + " ignores its interruption";
            Worker.LOG.log(Level.ERROR, text, lease.job.where("the handler is still here"));
        }
    }

    /** Extends the leases of a batch. Repeats those with an unknown outcome once. If that fails, the next check repeats it. */
    private void extend(List<Lease> batch) {
        try {
            var unknown = extendOnce(batch);
            if (!unknown.isEmpty()) {
                extendOnce(unknown);
            }
        } catch (RuntimeException | Error failure) {
            Worker.LOG.log(Level.ERROR, "cannot extend " + batch.size() + " leases", failure);
        } finally {
            synchronized (this) {
                batch.forEach(lease -> lease.isAsking = false);
            }
        }
    }

    /** Sends one request. Returns the leases whose extension has an unknown outcome. */
    private List<Lease> extendOnce(List<Lease> batch) {
        long sent = System.nanoTime();
        return apply(batch, ask(batch), sent);
    }

    private synchronized List<Lease> apply(List<Lease> batch, List<Wire.Item> answers, long sent) {
        var unknown = new ArrayList<Lease>();
        for (int place = 0; place < Math.min(batch.size(), answers.size()); place++) {
            var lease = batch.get(place);
            var answer = answers.get(place);
            if (answer.ok()) {
                lease.since = sent;
                lease.length = TimeUnit.MILLISECONDS.toNanos(answer.leaseMs());
                lease.job.leaseEnd = sent + lease.length;
                watch(lease);
                if (answer.cancelRequested()) {
                    lease.job.cancel(Job.CancelReason.TASK_CANCELLED);
                }
            } else if (answer.code() != null && answer.failure().isLeaseLost()) {
                lease.job.cancel(Job.CancelReason.LEASE_LOST);
                if (lease.isIgnored) {
                    lease.overdueAt = sent;
                    watch(lease);
                }
            } else if (answer.code() != null && answer.failure().isUnknown()) {
                unknown.add(lease);
            }
        }
        return unknown;
    }

    private List<Wire.Item> ask(List<Lease> batch) {
        long longest;
        synchronized (this) {
            longest = batch.stream().mapToLong(lease -> lease.length).min().orElseThrow() / 6;
        }
        var beats = batch.stream().map(this::beat).toList();
        var call = Call.post(Call.TASKS + "/batch/heartbeat", Map.of("heartbeats", beats)).within(longest);
        try {
            return client.send(call, Wire.Items.class).value().results();
        } catch (CodeqException failure) {
            return List.of();
        }
    }

    private Map<String, Object> beat(Lease lease) {
        return Wire.object("taskId", lease.job.id(), "leaseToken", lease.job.task().data.leaseToken(), "extendSeconds", NewTask.seconds(length));
    }
}

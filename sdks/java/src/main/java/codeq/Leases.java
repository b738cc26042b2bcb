package codeq;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/**
 * The leases of all tasks in progress. Extends each lease after a third of its length, on threads that handlers cannot block.
 *
 * <p>A lease counts as lost if the server says so, or if it could not be extended within nine tenths of its length. The length counts from
 * the arrival of the claim's answer, or from the sending of the last granted extension.
 */
final class Leases {
    /** The number of checks within a third of a lease. */
    private static final int CHECKS = 4;

    private final Client client;
    private final Duration length;
    private final Set<Lease> held = new HashSet<>();
    private final ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor(task -> Worker.daemon(task, "codeq-leases"));
    private final ExecutorService calls = Executors.newCachedThreadPool(task -> Worker.daemon(task, "codeq-extend"));
    /** Whether the handlers of new leases are cancelled at once. */
    private boolean isStopping;

    /** The lease of one task. The monitor of {@link Leases} guards its fields. */
    static final class Lease {
        final Job job;
        private long length;
        private long since = System.nanoTime();
        private boolean isAsking;
        private boolean isFinished;

        private Lease(Job job) {
            this.job = job;
            length = TimeUnit.MILLISECONDS.toNanos(job.task().data.leaseMs());
        }
    }

    Leases(Client client, Duration length) {
        this.client = client;
        this.length = length;
    }

    void start() {
        long pause = Math.min(Math.max(length.toMillis() / (3 * CHECKS), 20), 5_000);
        clock.scheduleWithFixedDelay(this::check, pause, pause, TimeUnit.MILLISECONDS);
    }

    void close() {
        clock.shutdownNow();
        calls.shutdownNow();
    }

    synchronized Lease hold(Job job) {
        var lease = new Lease(job);
        held.add(lease);
        if (isStopping) {
            job.cancel(Job.CancelReason.WORKER_STOPPING);
        }
        return lease;
    }

    /** Records that the handler has returned. Returns false if the task was abandoned before. */
    synchronized boolean finish(Lease lease) {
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

    /** Forgets the leases of all running handlers, and returns their jobs. */
    synchronized List<Job> abandon() {
        var running = held.stream().filter(lease -> !lease.isFinished).toList();
        running.forEach(held::remove);
        return running.stream().map(lease -> lease.job).toList();
    }

    /** Starts the extension of the leases that need it. */
    private void check() {
        var due = due();
        for (int from = 0; from < due.size(); from += Call.ITEMS) {
            var batch = due.subList(from, Math.min(from + Call.ITEMS, due.size()));
            calls.execute(() -> extend(batch));
        }
    }

    private synchronized List<Lease> due() {
        var due = new ArrayList<Lease>();
        long now = System.nanoTime();
        for (var lease : held) {
            long age = now - lease.since;
            if (age >= lease.length / 10 * 9) {
                lease.job.cancel(Job.CancelReason.LEASE_LOST);
            } else if (age >= lease.length / 3 && !lease.isAsking) {
                lease.isAsking = true;
                due.add(lease);
            }
        }
        return due;
    }

    /** Extends the leases of a batch. If that fails, the next check repeats it. */
    private void extend(List<Lease> batch) {
        long sent = System.nanoTime();
        List<Wire.Item> answers = List.of();
        try {
            answers = ask(batch);
        } finally {
            apply(batch, answers, sent);
        }
    }

    private synchronized void apply(List<Lease> batch, List<Wire.Item> answers, long sent) {
        for (int place = 0; place < batch.size(); place++) {
            var lease = batch.get(place);
            lease.isAsking = false;
            if (place >= answers.size()) {
                continue;
            }
            var answer = answers.get(place);
            if (answer.ok()) {
                lease.since = sent;
                lease.length = TimeUnit.MILLISECONDS.toNanos(answer.leaseMs());
                if (answer.cancelRequested()) {
                    lease.job.cancel(Job.CancelReason.TASK_CANCELLED);
                }
            } else if (answer.code() != null && answer.failure().isLeaseLost()) {
                lease.job.cancel(Job.CancelReason.LEASE_LOST);
            }
        }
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

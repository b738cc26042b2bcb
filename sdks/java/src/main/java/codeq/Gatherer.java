package codeq;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * The handler of single tasks that collects them in groups. The thread of a group's first task runs the handler for
 * all.
 */
final class Gatherer<P> implements Worker.JobHandler<P> {
    /** The time between two checks whether an incomplete group should start. */
    private static final long CHECK = TimeUnit.MILLISECONDS.toNanos(50);

    private final int size;
    private final long wait;
    private final Worker.ManyHandler<P> handler;
    /** The group that accepts additional tasks, by the slots of its worker. The workers of a builder can have different tenants. */
    private final Map<Slots, Group<P>> open = new HashMap<>();

    private static final class Group<P> {
        final List<JobItem<P>> items = new ArrayList<>();
        /** Completes with what the handler has thrown, or with null. */
        final CompletableFuture<Throwable> done = new CompletableFuture<>();
        private Thread thread;
        private int cancelled;

        /** One cancelled task must not disturb the others, so only the last one interrupts the handler. */
        synchronized void countCancellation() {
            cancelled++;
            runOn(thread);
        }

        synchronized void runOn(Thread runner) {
            thread = runner;
            if (thread != null && cancelled == items.size()) {
                thread.interrupt();
            }
        }
    }

    Gatherer(int size, Duration wait, Worker.ManyHandler<P> handler) {
        this.size = size;
        this.wait = Client.nanos(wait);
        this.handler = handler;
    }

    @Override
    public Object handle(P payload, Job job) throws Exception {
        var item = new JobItem<>(payload, job);
        Group<P> group;
        boolean isFirst;
        synchronized (this) {
            group = open.computeIfAbsent(job.slots, absent -> new Group<>());
            isFirst = group.items.isEmpty();
            group.items.add(item);
            if (group.items.size() == size) {
                open.remove(job.slots);
            }
            notifyAll();
        }
        job.onCancel(group::countCancellation);
        if (isFirst) {
            run(group, job);
        }
        var thrown = group.done.join();
        var failure = item.error != null ? item.error : thrown;
        if (failure instanceof Error error) {
            throw error;
        } else if (failure != null) {
            throw failure instanceof Exception exception ? exception : new Exception(failure);
        }
        return item.result;
    }

    private void run(Group<P> group, Job first) {
        Throwable thrown = null;
        try {
            gather(group, first);
            group.runOn(Thread.currentThread());
            Job.OF_THREAD.set(group.items.stream().map(JobItem::job).toList());
            handler.handle(List.copyOf(group.items));
        } catch (Throwable failure) {
            thrown = failure;
        }
        Job.OF_THREAD.set(List.of(first));
        group.runOn(null);
        group.done.complete(thrown);
    }

    /** Waits until the group is full or should start without further tasks. */
    private synchronized void gather(Group<P> group, Job first) throws InterruptedException {
        long end = System.nanoTime() + wait;
        try {
            while (group.items.size() < size && end - System.nanoTime() > 0 && !first.isCancelled() && !first.isWorkerStopping()) {
                TimeUnit.NANOSECONDS.timedWait(this, Math.min(end - System.nanoTime(), CHECK));
            }
        } finally {
            open.remove(first.slots, group);
        }
    }
}

package codeq;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** Claims as many tasks as there are free slots, until the worker stops or the server refuses the claim. */
final class Claims {
    /** The limit of tasks in a claim without a backlog. Workers therefore share a small burst of tasks. */
    private static final int TASKS = 10;
    /** The server's default limits of tasks and queues in a claim. */
    private static final int TASKS_MAX = 100;
    private static final int QUEUES = 100;
    private static final int THREADS = 4;
    /**
     * Short because a stopping worker waits for the answers to its claims. If it closed their connections, it would
     * lose the tasks in an answer that is under way, and they would stay leased.
     */
    private static final Duration WAIT = Duration.ofSeconds(2);
    /** The time for which a stopping worker waits for these answers. */
    private static final Duration LAST_ANSWERS = WAIT.plusSeconds(3);
    /** Limits the time for a claim at all servers before the worker logs an outage. */
    private static final Duration RETRY = Duration.ofSeconds(2);
    private static final Duration FIRST_ANSWER = Duration.ofSeconds(5);

    private final Client client;
    private final Slots slots;
    private final Duration lease;
    private final String instance;
    /** The value of the header {@code Codeq-Worker}. */
    private final String process;
    /** The names of the queues, as many in a group as one claim can name. Claims use the groups in turn. */
    private final List<List<String>> groups = new ArrayList<>();
    private final AtomicInteger turn = new AtomicInteger();
    private final List<Thread> threads = new ArrayList<>();
    private final CountDownLatch firstAnswer = new CountDownLatch(1);
    /** Whether the worker has logged an outage that has not ended yet. */
    private final AtomicBoolean isCut = new AtomicBoolean();
    /** The fields about which the worker has logged a warning of the server. */
    private final Set<String> warned = ConcurrentHashMap.newKeySet();
    /** Whether a server has accepted a claim. */
    private volatile boolean hasWorked;

    Claims(Client client, Slots slots, Set<String> queues, Duration lease, String instance) {
        this.client = client;
        this.slots = slots;
        this.lease = lease;
        this.instance = instance;
        process = Identity.worker(slots.count);
        var names = queues.stream().sorted().toList();
        for (int from = 0; from < names.size(); from += QUEUES) {
            groups.add(names.subList(from, Math.min(from + QUEUES, names.size())));
        }
    }

    /**
     * Starts to claim, and waits for the first answer.
     *
     * @param begin takes over a task with its slot
     * @param fail receives the reason why the claims of a thread have ended before the worker stopped
     */
    void start(Consumer<Wire.TaskData> begin, Consumer<Throwable> fail) {
        for (int number = 0; number < Math.min((slots.count + TASKS - 1) / TASKS, THREADS); number++) {
            var thread = new Thread(() -> {
                try {
                    claimAll(begin);
                } catch (Throwable failure) {
                    fail.accept(failure);
                } finally {
                    firstAnswer.countDown();
                }
            }, "codeq-claim");
            // The worker keeps the program alive.
            thread.setDaemon(false);
            threads.add(thread);
        }
        threads.forEach(Thread::start);
        try {
            firstAnswer.await(FIRST_ANSWER.toMillis(), TimeUnit.MILLISECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
    }

    /** Ends the waiting claims at once if that loses no answer. */
    void hurry() {
        if (client.transport.deliversEveryAnswer()) {
            threads.forEach(Thread::interrupt);
        }
    }

    /** Waits for the last answers to a worker that began to stop at the time {@code since}, and then gives them up. */
    void finish(long since) {
        try {
            for (var thread : threads) {
                TimeUnit.NANOSECONDS.timedJoin(thread, since + LAST_ANSWERS.toNanos() - System.nanoTime());
            }
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        threads.forEach(Thread::interrupt);
    }

    private void claimAll(Consumer<Wire.TaskData> begin) {
        int failures = 0;
        // The number of claims in a row that found no task.
        int empty = 0;
        int size = TASKS;
        for (int count = takeSlots(size); count > 0; count = takeSlots(size)) {
            // Without a wait, the answer shows at once that an outage is over, or that another group may have tasks.
            boolean isWaiting = hasWorked && failures == 0 && empty >= groups.size() - 1;
            List<Wire.TaskData> tasks = List.of();
            long pause = 0;
            try {
                tasks = claim(count, isWaiting ? Math.max(WAIT.toMillis() / groups.size(), 10) : 0);
                failures = 0;
            } catch (CodeqException failure) {
                noteFailure(failure, ++failures);
                // The call has already repeated a claim that was not sent.
                pause = failure.isUnknown()
                        ? Client.pauseAfterLoss(failures, client.endpoints.size(), failure.retryAfterMs) : Client.pause(failures);
            } finally {
                slots.giveBack(count - tasks.size());
            }
            // Claims grow while they return full.
            size = Math.max(TASKS, Math.min(tasks.size() == count ? 2 * count : tasks.size(), TASKS_MAX));
            firstAnswer.countDown();
            tasks.forEach(begin);
            // Handlers that return at once free their slots for the next claim.
            Thread.yield();
            empty = tasks.isEmpty() ? Math.min(empty + 1, groups.size()) : 0;
            if (pause > 0) {
                slots.pause(pause);
            }
        }
    }

    private int takeSlots(int size) {
        while (true) {
            // A handler that the executor ran on this thread may have left it interrupted.
            Thread.interrupted();
            try {
                return slots.take(size);
            } catch (InterruptedException interruption) {
                Worker.LOG.log(Level.DEBUG, "a claim is interrupted");
            }
        }
    }

    private List<Wire.TaskData> claim(int count, long waitMs) {
        var queues = groups.get(Math.floorMod(turn.getAndIncrement(), groups.size()));
        // By priority, no queue starves another one of the same priority.
        var call = Call.post(Call.TASKS + "/claim/batch", Wire.object(
                "commands", queues, "count", count, "leaseSeconds", NewTask.seconds(lease),
                "waitSeconds", waitMs / 1000.0, "order", queues.size() > 1 ? "priority" : null, "instance", instance));
        call.once().ofWorker(hasWorked ? RETRY.toNanos() : 0).header("User-Agent", Identity.AGENT + " (" + slots.count + " slots)");
        call.header("Codeq-Worker", process);
        call.wait = TimeUnit.MILLISECONDS.toNanos(waitMs);
        call.isGivenUp = slots::isStopping;
        var answer = client.send(call, Wire.Tasks.class).value();
        hasWorked = true;
        if (isCut.compareAndSet(true, false)) {
            Worker.LOG.log(Level.INFO, "a server accepts claims again");
        }
        if (answer == null) {
            return List.of();
        }
        for (var warning : Wire.list(answer.warnings())) {
            if (warned.add(warning.field())) {
                Worker.LOG.log(Level.WARNING, "the server has changed a claim: " + warning.detail());
            }
        }
        return answer.tasks();
    }

    /** Logs an outage, or throws a refusal. A token that was never good is a mistake, even if it can be renewed. */
    private void noteFailure(CodeqException failure, int failures) {
        if (slots.isStopping()) {
            return;
        } else if (failure.isFinal() || failure.status() == 401 && !hasWorked) {
            throw failure;
        }
        // A single lost answer is no outage. The next attempt shows whether a server is available.
        if ((failures > 1 || failure.isDefinite()) && isCut.compareAndSet(false, true)) {
            Worker.LOG.log(Level.ERROR, "no server accepts claims: " + failure.getMessage());
        }
    }
}

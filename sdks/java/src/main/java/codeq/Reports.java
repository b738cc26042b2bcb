package codeq;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/** Reports the outcomes of attempts. Outcomes that arrive during a request are sent together in the next one. */
final class Reports {
    private static final int THREADS = 4;
    /** Long because finished work would be lost. The worker extends the lease meanwhile. */
    static final long RETRY = TimeUnit.MINUTES.toNanos(2);

    private final Client client;
    private final BlockingQueue<Report> waiting = new LinkedBlockingQueue<>();
    private final Lock gathering = new ReentrantLock();
    private final List<Thread> threads = new ArrayList<>();
    private volatile boolean isClosed;

    /**
     * The outcome of an attempt.
     *
     * @param result JSON text, or null if the attempt failed
     * @param delaySeconds the delay before the next attempt, or null for the backoff of the server
     */
    record Outcome(
            Task task, String status, Json.Raw result, String error, Cause cause, boolean isRetryable, Double delaySeconds,
            List<Map<String, Object>> artifacts) {
        Map<String, Object> wire() {
            return Wire.object(
                    "taskId", task.id(), "leaseToken", task.data.leaseToken(), "status", status, "result", result, "error", error,
                    "errorType", cause.type(), "errorStack", cause.stack(),
                    "retryable", isRetryable ? true : null, "delaySeconds", delaySeconds,
                    "artifacts", artifacts.isEmpty() ? null : artifacts);
        }

        int bytes() {
            int files = artifacts.stream().mapToInt(file -> 200 + file.getOrDefault("contentBase64", "").toString().length()).sum();
            return 200 + files + (result == null ? 0 : result.text().length()) + length(error) + length(cause.stack());
        }

        private static int length(String text) {
            return text == null ? 0 : text.length();
        }
    }

    /** What the server did with an outcome. {@code failure} is null if the server accepted it. */
    record Settled(String status, CodeqException failure) {
        static Settled failed(CodeqException failure) {
            return new Settled(null, failure);
        }
    }

    /** An outcome for which a handler's thread waits. */
    private static final class Report {
        final Outcome outcome;
        final CompletableFuture<Settled> settled = new CompletableFuture<>();
        /** Whether an earlier attempt to report may have had an effect. */
        boolean isMaybeDone;

        Report(Outcome outcome, boolean isMaybeDone) {
            this.outcome = outcome;
            this.isMaybeDone = isMaybeDone;
        }
    }

    Reports(Client client) {
        this.client = client;
    }

    void start() {
        for (int number = 0; number < THREADS; number++) {
            var thread = Worker.daemon(this::run, "codeq-report");
            threads.add(thread);
            thread.start();
        }
    }

    /** Ends the threads. Outcomes that no server has accepted are lost. */
    void close() {
        isClosed = true;
        threads.forEach(Thread::interrupt);
        refuseWaiting();
    }

    boolean isClosed() {
        return isClosed;
    }

    /**
     * Reports an outcome and waits until a server has accepted or refused it, or the time is over. Repeats the outcome
     * while the server has no capacity and the lease lasts. A sender that waited instead would delay the other outcomes.
     */
    Settled tell(Job job, Outcome outcome) {
        var report = new Report(outcome, false);
        for (int tries = 1; ; tries++) {
            var answer = submit(report);
            var refusal = answer.failure();
            if (refusal == null || !refusal.lacksCapacity()) {
                return answer;
            }
            if (tries == 1) {
                var text = "the outcome of " + outcome.task().attemptName() + " is repeated until the server has space: ";
                Worker.LOG.log(Level.ERROR, text + refusal.getMessage());
            }
            if (!Capacity.sleep(job, Capacity.pause(refusal, tries))) {
                return answer;
            }
            report = new Report(outcome, report.isMaybeDone);
        }
    }

    /** Passes a report to the senders and waits for its answer. */
    private Settled submit(Report report) {
        waiting.add(report);
        if (isClosed) {
            refuseWaiting();
        }
        return report.settled.join();
    }

    private void refuseWaiting() {
        for (var report = waiting.poll(); report != null; report = waiting.poll()) {
            report.settled.complete(Settled.failed(closed()));
        }
    }

    private static CodeqException closed() {
        return new CodeqException(CodeqException.UNAVAILABLE, "the worker ended before a server accepted the outcome", false, null);
    }

    private void run() {
        Report left = null;
        while (!isClosed) {
            var batch = new ArrayList<Report>();
            try {
                left = left != null ? fill(batch, left) : gather(batch);
            } catch (InterruptedException closing) {
                return;
            }
            try {
                send(batch);
            } catch (RuntimeException | Error failure) {
                // The thread must live on, or later handlers would wait for ever.
                Worker.LOG.log(Level.ERROR, "cannot report " + batch.size() + " outcomes", failure);
            } finally {
                batch.forEach(report -> report.settled.complete(Settled.failed(closed())));
            }
        }
        if (left != null) {
            left.settled.complete(Settled.failed(closed()));
        }
    }

    /** Waits for an outcome, and continues as {@link #fill}. */
    private Report gather(List<Report> batch) throws InterruptedException {
        // If all idle threads waited at the queue, each would get one outcome and send a request for it.
        gathering.lockInterruptibly();
        try {
            var first = waiting.take();
            // Handlers that are about to return add their outcomes to this request.
            Thread.yield();
            return fill(batch, first);
        } finally {
            gathering.unlock();
        }
    }

    /** Adds the waiting outcomes for one request to a batch. Returns the one that did not fit, or null. */
    private Report fill(List<Report> batch, Report first) {
        batch.add(first);
        for (int bytes = first.outcome.bytes(); batch.size() < Call.ITEMS; ) {
            var next = waiting.poll();
            if (next == null) {
                break;
            }
            bytes += next.outcome.bytes();
            if (bytes > Call.BYTES) {
                return next;
            }
            batch.add(next);
        }
        return null;
    }

    /** Reports outcomes, and repeats those that no server accepted. */
    private void send(List<Report> all) {
        long end = System.nanoTime() + RETRY;
        var batch = all;
        for (int tries = 1; !batch.isEmpty(); tries++) {
            var again = new ArrayList<Report>();
            var answers = sendOnce(batch, end);
            long longest = 0;
            for (int place = 0; place < batch.size(); place++) {
                var report = batch.get(place);
                var answer = answers.get(place);
                var failure = answer.failure();
                boolean isOpen = failure != null && !failure.isSettled && !failure.isFinal() && !failure.lacksCapacity();
                long pause = isOpen ? Client.itemPause(failure, tries) : 0;
                if (isOpen && System.nanoTime() + pause - end < 0) {
                    report.isMaybeDone |= !failure.isDefinite();
                    again.add(report);
                    longest = Math.max(longest, pause);
                } else if (failure != null && report.isMaybeDone && failure.isLeaseLost()) {
                    report.settled.complete(checkEarlier(report, answer));
                } else {
                    report.settled.complete(answer);
                }
            }
            batch = again;
            if (!batch.isEmpty() && !Client.sleep(longest)) {
                return;
            }
        }
    }

    /** Reports outcomes in one request. */
    private List<Settled> sendOnce(List<Report> batch, long end) {
        CodeqException failure;
        try {
            var outcomes = batch.stream().map(report -> report.outcome.wire()).toList();
            var call = Call.post(Call.TASKS + "/batch/results", Map.of("results", outcomes)).ofWorker(end - System.nanoTime());
            call.endsWithoutCapacity = true;
            var answer = client.send(call.minimal(), Wire.Items.class);
            var results = answer.value().results();
            if (results.size() == batch.size()) {
                batch.forEach(report -> report.isMaybeDone |= answer.isMaybeDone());
                return results.stream().map(Reports::settled).toList();
            }
            failure = new CodeqException(CodeqException.OUTCOME_UNKNOWN, "the server returned a different number of results", false, null);
        } catch (CodeqException refusal) {
            failure = refusal;
        }
        boolean isMaybeDone = failure.isMaybeDone;
        batch.forEach(report -> report.isMaybeDone |= isMaybeDone);
        if (batch.size() > 1 && (failure.status() == 400 || failure.status() == 413 || failure.lacksCapacity())) {
            // The server may accept fewer or smaller outcomes in a request. One outcome must not fail the others.
            int half = batch.size() / 2;
            var answers = new ArrayList<>(sendOnce(batch.subList(0, half), end));
            answers.addAll(sendOnce(batch.subList(half, batch.size()), end));
            return answers;
        }
        failure.isSettled = true;
        return java.util.Collections.nCopies(batch.size(), Settled.failed(failure));
    }

    private static Settled settled(Wire.Item item) {
        var result = item.result();
        return result != null ? new Settled(result.status(), null) : Settled.failed(item.failure());
    }

    /** Resolves a refusal that an earlier attempt of the same report may have caused: checks whether the task has the result. */
    private Settled checkEarlier(Report report, Settled refused) {
        var outcome = report.outcome;
        if (outcome.isRetryable()) {
            // The task does not show which report caused a retry.
            return refused;
        }
        try {
            var found = client.send(Call.get(Call.task(outcome.task().id(), "/result")), Wire.Ended.class).value().result();
            boolean isSame = outcome.status().equals(found.status()) && java.util.Objects.equals(outcome.result(), found.result())
                    && java.util.Objects.equals(outcome.error(), found.error());
            return isSame ? new Settled(outcome.status(), null) : refused;
        } catch (CodeqException unreadable) {
            return refused;
        }
    }
}

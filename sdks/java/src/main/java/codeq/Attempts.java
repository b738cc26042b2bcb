package codeq;

import codeq.JobAttempt.Outcome;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Predicate;

/** Runs the handler of each claimed task, reports the outcome and frees the slot. */
final class Attempts {
    private final Client client;
    private final Handlers handlers;
    private final Executor executor;
    private final Slots slots;
    private final Leases leases;
    private final Reports reports;
    private final LogSender logSender;
    /** The number of tasks that were released one after the other. */
    private final AtomicInteger releases = new AtomicInteger();
    private final AtomicLongArray counts = new AtomicLongArray(Outcome.values().length);

    /** The code of the program that a worker calls, and whether an attempt fails if the stop interrupts it. */
    record Handlers(
            Map<String, Function<Job, Callable<Object>>> byQueue, List<JobMiddleware> middleware, List<Consumer<JobAttempt>> hooks,
            boolean countsInterrupted) {}

    Attempts(Client client, Handlers handlers, Executor executor, Slots slots, Leases leases, Reports reports, LogSender logSender) {
        this.client = client;
        this.handlers = handlers;
        this.executor = executor;
        this.slots = slots;
        this.leases = leases;
        this.reports = reports;
        this.logSender = logSender;
    }

    /** Hands a claimed task to the executor. */
    void begin(Task task) {
        var held = leases.hold(new Job(task, slots, logSender), this::giveUp);
        try {
            executor.execute(() -> finish(held, run(held.job)));
        } catch (RuntimeException | Error refusal) {
            // The system may have no thread left, so this one releases the task.
            Worker.LOG.log(Level.ERROR, "the executor refuses " + task.attemptName() + "; the task is released", refusal);
            finish(held, Verdict.RELEASE);
        }
    }

    /** Ends the attempts of the selected handlers without waiting for them. Returns whether there were any. */
    boolean abandon(Predicate<Job> isSelected, Function<Job, Verdict> verdict) {
        var jobs = leases.abandon(isSelected);
        for (var job : jobs) {
            var found = verdict.apply(job);
            Worker.daemon(() -> {
                try {
                    record(report(job, found));
                } finally {
                    slots.giveBack(1);
                }
            }, "codeq-release").start();
        }
        return !jobs.isEmpty();
    }

    /** Ends the attempts of all handlers that ignore the stop of the worker. Returns whether there were any. */
    boolean abandonAll() {
        return abandon(job -> true, job -> {
            if (handlers.countsInterrupted() && job.hasBegun()) {
                return Verdict.unfinished(job, Verdict.WORKER_STOPS + "; the handler has not returned");
            }
            var text = "the handler of " + job.task().attemptName() + " did not stop in time; the task is released";
            Worker.LOG.log(Level.ERROR, text, job.where("the handler is still here"));
            return Verdict.RELEASE;
        });
    }

    /** Ends the attempt of an overdue handler. */
    private void giveUp(Leases.Lease held) {
        boolean isLost = held.job.cancelReason() == Job.CancelReason.LEASE_LOST && !held.job.isTimedOut();
        try {
            conclude(held, isLost
                    ? Verdict.unfinished(held.job, "the lease is lost; the handler has not returned") : Verdict.timedOut(held.job));
        } finally {
            leases.overdue.freeSlot();
        }
    }

    long count(Outcome outcome) {
        return counts.get(outcome.ordinal());
    }

    private Verdict run(Job job) {
        var handler = handlers.byQueue().get(job.task().queue());
        // A claim can be answered while the worker stops.
        if (handler == null || slots.isStopping()) {
            return Verdict.RELEASE;
        }
        try {
            var call = handler.apply(job);
            for (int place = handlers.middleware().size() - 1; place >= 0; place--) {
                var middleware = handlers.middleware().get(place);
                var next = call;
                call = () -> middleware.handle(job, next);
            }
            Object value;
            job.begin();
            try {
                value = call.call();
            } finally {
                job.end();
            }
            return Verdict.returned(job, value);
        } catch (Throwable failure) {
            return Verdict.thrown(job, failure, handlers.countsInterrupted());
        }
    }

    private void finish(Leases.Lease held, Verdict verdict) {
        if (!leases.finish(held)) {
            return; // The worker has ended the attempt without its handler.
        }
        // The next claim need not wait for a result. Other outcomes can change which task is next.
        boolean hasLeft = verdict.outcome() != null && verdict.outcome().result() != null && slots.leave();
        try {
            conclude(held, verdict);
            if (verdict.outcome() != null) {
                releases.set(0);
            } else if (verdict.delay().isZero()) {
                // The next claim may return the same task, so the slot rests for a pause that grows with each release.
                slots.pause(Client.pause(releases.incrementAndGet()));
            }
        } finally {
            if (hasLeft) {
                slots.reported();
            } else {
                slots.giveBack(1);
            }
        }
    }

    private void conclude(Leases.Lease held, Verdict verdict) {
        JobAttempt attempt;
        try {
            attempt = report(held.job, verdict);
        } finally {
            leases.forget(held);
        }
        record(attempt);
    }

    /**
     * Sends the last lines of the log and reports a verdict. If the server refuses it, for example because the result is
     * too large, reports the refusal instead. Otherwise the task would be repeated and refused again.
     */
    private JobAttempt report(Job job, Verdict verdict) {
        var task = job.task();
        var duration = job.age();
        job.closeLog();
        if (verdict.outcome() == null) {
            return verdict.error() == null ? release(task, verdict.delay(), duration) : releaseForCapacity(task, verdict.error(), duration);
        }
        var answer = reports.tell(job, verdict.outcome());
        var error = verdict.error();
        var refusal = answer.failure();
        if (refusal != null && refusal.isFinal() && refusal.status() != 401 && !refusal.isLeaseLost()) {
            error = error == null ? refusal : error;
            boolean isRetryable = verdict.outcome().isRetryable() || refusal.status() >= 500;
            var own = verdict.outcome().error();
            var reason = refusal.getMessage() + (own == null ? "" : ": " + own);
            answer = reports.tell(job, Verdict.failed(task, reason, isRetryable, null, error, Cause.NONE).outcome());
            if (answer.failure() != null && answer.failure().isLeaseLost()) {
                // The server has failed the task itself.
                return new JobAttempt(task, Outcome.FAILED, error, duration);
            }
        }
        if (answer.failure() != null && answer.failure().lacksCapacity()) {
            return releaseForCapacity(task, answer.failure(), duration);
        } else if (answer.failure() != null) {
            // Several reports can share one failure.
            var lost = new CodeqException(answer.failure().code(), "no server accepted the outcome", false, answer.failure());
            if (error != null) {
                lost.addSuppressed(error);
            }
            return new JobAttempt(task, Outcome.LOST, lost, duration);
        }
        var outcome = switch (answer.status()) {
            case "COMPLETED" -> Outcome.COMPLETED;
            case "requeued" -> Outcome.RETRIED;
            case "dlq" -> Outcome.DEAD;
            case "cancelled" -> Outcome.CANCELLED;
            default -> Outcome.FAILED;
        };
        return new JobAttempt(task, outcome, error, duration);
    }

    private JobAttempt releaseForCapacity(Task task, Throwable refusal, Duration duration) {
        var text = "task " + task.id() + " is released, because the server has no capacity; the attempt does not count: ";
        Worker.LOG.log(Level.WARNING, text + refusal.getMessage());
        return release(task, Capacity.RELEASE_DELAY, duration);
    }

    /** Returns a task to its queue. */
    private JobAttempt release(Task task, Duration delay, Duration duration) {
        var body = Wire.object("leaseToken", task.data.leaseToken(), "delaySeconds", NewTask.seconds(delay));
        var call = Call.post(Call.task(task.id(), "/abandon"), body).ofWorker(Reports.RETRY);
        call.isGivenUp = reports::isClosed;
        try {
            boolean isCancelled = client.send(call, Wire.Result.class).value().status().equals("cancelled");
            return new JobAttempt(task, isCancelled ? Outcome.CANCELLED : Outcome.RELEASED, null, duration);
        } catch (CodeqException failure) {
            return new JobAttempt(task, Outcome.LOST, failure, duration);
        }
    }

    /** Counts an attempt, logs its failure and calls the hooks. */
    private void record(JobAttempt attempt) {
        counts.incrementAndGet(attempt.outcome().ordinal());
        if (attempt.error() != null) {
            var text = attempt.task().attemptName() + " failed; outcome: " + attempt.outcome().name().toLowerCase(Locale.ROOT);
            var level = attempt.outcome() == Outcome.CANCELLED ? Level.INFO : Level.ERROR;
            try {
                Worker.LOG.log(level, text, attempt.error());
            } catch (RuntimeException | Error unprintable) {
                Worker.LOG.log(level, text + "; " + attempt.error().getClass().getName() + " cannot be printed");
            }
        }
        for (var hook : handlers.hooks()) {
            try {
                hook.accept(attempt);
            } catch (RuntimeException | Error failure) {
                Worker.LOG.log(Level.ERROR, "a hook failed after " + attempt.task().attemptName(), failure);
            }
        }
    }
}

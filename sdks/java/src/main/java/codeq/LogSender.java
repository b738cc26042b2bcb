package codeq;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.LocalTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** Sends the logs of a worker's attempts. An attempt occupies a thread from its first line on. */
final class LogSender {
    /** The longest time for which a line waits for its request, a request for its answer, and an outcome for the last lines. */
    private static final long TIME = Duration.ofSeconds(2).toNanos();
    /** The least time between two requests of an attempt that is near its time limit. */
    private static final long SHORTEST_PAUSE = Duration.ofMillis(20).toNanos();
    private static final DateTimeFormatter CLOCK = DateTimeFormatter.ofPattern("HH:mm:ss.SSS ", Locale.ROOT);

    private final Client client;
    private final ExecutorService threads;
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    LogSender(Client client, ExecutorService threads) {
        this.client = client;
        this.threads = threads;
    }

    /** Starts to send the log of an attempt. */
    Log open(Job job) {
        var log = new Log(job);
        try {
            threads.execute(log::keepSending);
        } catch (RuntimeException | Error refusal) {
            // The system may have no thread left.
            log.done.countDown();
            log.warn(refusal.toString());
        }
        return log;
    }

    void close() {
        threads.shutdownNow();
    }

    /** The log of one attempt. */
    final class Log {
        private final Job job;
        private final LogBuffer buffer = new LogBuffer();
        private final CountDownLatch closing = new CountDownLatch(1);
        private final CountDownLatch done = new CountDownLatch(1);
        /** The offset up to which the server has the log. Only the sending thread uses it. */
        private long sent;

        private Log(Job job) {
            this.job = job;
        }

        synchronized void add(String text) {
            buffer.add(CLOCK.format(LocalTime.now(ZoneOffset.UTC)) + text + (text.endsWith("\n") ? "" : "\n"));
        }

        /** Waits until the server has the last lines, which it accepts only before the outcome. */
        void close() {
            closing.countDown();
            try {
                if (!done.await(patience(), TimeUnit.NANOSECONDS)) {
                    warn("the server has not confirmed the last lines in time");
                }
            } catch (InterruptedException interruption) {
                Thread.currentThread().interrupt();
            }
        }

        /** Returns how long lines or the outcome may wait. It leaves half of the attempt's remaining time. */
        private long patience() {
            long limit = (long) (job.task().data.attemptTimeoutSeconds() * 1e9);
            return limit == 0 ? TIME : Math.min((limit - job.age().toNanos()) / 2, TIME);
        }

        /** Sends the new lines at intervals, and a last time when the log is closed. */
        private void keepSending() {
            try {
                for (boolean isOver = false; !isOver; ) {
                    isOver = closing.await(Math.max(patience(), SHORTEST_PAUSE), TimeUnit.NANOSECONDS);
                    var failure = send();
                    if (failure != null && !failure.isFinal()) {
                        failure = send();
                    }
                    // The worker logs a lost lease with the outcome.
                    if (failure != null && !failure.isLeaseLost()) {
                        warn(failure.getMessage());
                    }
                    isOver |= failure != null && failure.isFinal();
                }
            } catch (InterruptedException ending) {
                warn("the worker has stopped");
            } finally {
                done.countDown();
            }
        }

        /** Sends the lines that the server does not have. Returns the failure, or null. */
        private CodeqException send() {
            for (var part : unsent()) {
                var body = Wire.object("leaseToken", job.task().data.leaseToken(), "text", part.text(), "offset", part.offset());
                var call = Call.post(Call.task(job.id(), "/logs"), body).ofWorker(0);
                call.timeout = TIME;
                try {
                    client.send(call, Json.Raw.class);
                } catch (CodeqException failure) {
                    return failure;
                }
                sent = part.end();
            }
            return null;
        }

        private synchronized List<LogBuffer.Part> unsent() {
            return buffer.partsFrom(sent);
        }

        private void warn(String reason) {
            if (!hasWarned.getAndSet(true)) {
                var text = "cannot send the log of " + job.task().attemptName() + "; further failures are not logged: ";
                Worker.LOG.log(Level.WARNING, text + reason);
            }
        }
    }
}

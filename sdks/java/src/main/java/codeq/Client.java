package codeq;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** Sends calls to the servers of one cluster, and repeats them where that is useful and harmless. */
final class Client {
    /** Far enough in the future for a call without a time limit, in nanoseconds. */
    static final long FOREVER = Long.MAX_VALUE / 4;
    private static final long FIRST_PAUSE = Duration.ofMillis(50).toNanos();
    private static final long LONGEST_PAUSE = Duration.ofSeconds(2).toNanos();
    /** The time for which a call is repeated before the client logs the reason. */
    private static final long SILENT_TIME = Duration.ofSeconds(1).toNanos();
    private static final System.Logger LOG = System.getLogger("codeq");
    /** The time for an answer when the time for retries is almost over. */
    private static final long SHORTEST_ANSWER = Duration.ofSeconds(1).toNanos();

    final Transport transport;
    final List<String> endpoints;
    /** The queues for which the client has warned of an idempotency mode without a key. */
    final Set<Object> keylessQueues = ConcurrentHashMap.newKeySet();
    private final Credentials credentials;
    final long retryFor;
    final Sessions sessions;
    final Set<ScheduleKeeper> keepers = ConcurrentHashMap.newKeySet();
    private final AtomicInteger preferred;
    private final Probes probes;
    /** Whether the client has logged an outage that has not ended yet. */
    private final AtomicBoolean isCut = new AtomicBoolean();

    Client(Transport transport, Cluster cluster, Credentials credentials, Duration retryFor) {
        this.transport = transport;
        endpoints = cluster.endpoints();
        sessions = cluster.sessions();
        preferred = cluster.preferred();
        probes = new Probes(transport, cluster);
        this.credentials = credentials;
        this.retryFor = nanos(retryFor);
    }

    /**
     * The answer to a call.
     *
     * @param value the parsed body, or null if there is none
     * @param isReplayed whether an earlier call with the same idempotency key created the task
     * @param isMaybeDone whether an earlier attempt of this call may have had an effect
     */
    record Answer<T>(T value, boolean isReplayed, boolean isMaybeDone) {}

    <T> Answer<T> send(Call call, Class<T> type) {
        return send(call, type, System.nanoTime() + FOREVER);
    }

    /** Sends a request until a server answers, the error is final, the time is over or the thread is interrupted. */
    <T> Answer<T> send(Call call, Class<T> type, long deadline) {
        var body = call.body == null ? null : writeBody(call.body);
        if (Thread.currentThread().isInterrupted()) {
            throw CodeqException.interrupted();
        }
        long begun = System.nanoTime();
        long end = begun + (call.retryFor < 0 ? retryFor : call.retryFor);
        boolean isMaybeDone = false;
        CodeqException said = null;
        for (int tries = 1; ; tries++) {
            int place = preferred.get();
            long sent = System.nanoTime();
            long wait = 0;
            CodeqException failure;
            try {
                place = probes.choose(place, tries, Math.min(timeout(call, end), deadline - sent));
                long timeout = Math.min(timeout(call, end) + call.wait, deadline - System.nanoTime());
                sent = System.nanoTime();
                wait = call.wait;
                var response = attempt(place, call, body, timeout, null);
                if (isCut.get()) {
                    isCut.set(false);
                }
                var value = call.isBinary ? type.cast(response.body()) : parse(response, type);
                return new Answer<>(value, response.isReplayed() && !isMaybeDone, isMaybeDone);
            } catch (CodeqException refusal) {
                failure = refusal;
            }
            // Another task of a shared request may have caused the failure.
            call.isShareable = false;
            failure.isMaybeDone = isMaybeDone;
            if (failure.isFinal() || call.endsWithoutCapacity && failure.lacksCapacity()) {
                throw failure;
            }
            // The time for which the server held the request does not count.
            end += Math.min(System.nanoTime() - sent, wait);
            isMaybeDone |= !failure.isDefinite();
            if (failure.status() != 0 && failure.isDefinite()) {
                said = failure;
            }
            leave(place, failure);
            long pause = Math.max(Duration.ofMillis(failure.retryAfterMs).toNanos(), pause(tries - endpoints.size() + 1));
            // Each server gets one attempt at once, and a renewed token another one.
            boolean hasOtherWay = tries < endpoints.size() && !failure.isAboutAll() || tries == 1 && failure.status() == 401;
            if (hasOtherWay) {
                pause = 0;
            } else if (failure.isLoss() && System.nanoTime() - end < 0) {
                pause = pauseAfterLoss(tries, endpoints.size(), failure.retryAfterMs);
            }
            long next = System.nanoTime() + pause;
            boolean isOver = !failure.isDefinite() && !call.isRepeatable || next - deadline >= 0 || pause > 0 && next - end > 0
                    || failure.isLocal && !call.isOfWorker && !hasOtherWay;
            boolean isSilent = isOver || call.isOfWorker || System.nanoTime() - begun < SILENT_TIME;
            if (!isSilent && isCut.compareAndSet(false, true)) {
                LOG.log(Level.WARNING, "a call failed and is repeated: " + failure.getMessage());
            }
            if (isOver || call.isGivenUp.getAsBoolean() || !sleep(pause) || call.isGivenUp.getAsBoolean()) {
                throw last(failure, said, isMaybeDone);
            }
        }
    }

    /** Returns the time for an answer to a call that is repeated until {@code end}. */
    private long timeout(Call call, long end) {
        return call.isOfWorker || retryFor == 0
                ? call.timeout : Math.min(call.timeout, Math.max(end - System.nanoTime(), SHORTEST_ANSWER));
    }

    /** Prefers the next server if that can help. Another call may have switched to it already. */
    private void leave(int place, CodeqException failure) {
        if (!failure.isAboutAll() && !Thread.currentThread().isInterrupted()) {
            preferred.compareAndSet(place, (place + 1) % endpoints.size());
        }
    }

    /** Chooses the error that describes all attempts. */
    private static CodeqException last(CodeqException failure, CodeqException said, boolean isMaybeDone) {
        var last = failure;
        if (isMaybeDone && !failure.code().equals(CodeqException.OUTCOME_UNKNOWN)) {
            var text = "an earlier attempt may have taken effect; the last one failed: " + failure.getMessage();
            last = new CodeqException(CodeqException.OUTCOME_UNKNOWN, text, false, failure);
        } else if (!isMaybeDone && said != null) {
            last = said;
        }
        last.isMaybeDone = isMaybeDone;
        return last;
    }

    /** Reads a stream until its connection ends. */
    void stream(Call call, int tries, Consumer<String> lines) {
        int place = probes.choose(preferred.get(), tries, call.timeout);
        try {
            attempt(place, call, null, call.timeout, lines);
        } catch (CodeqException failure) {
            leave(place, failure);
            throw failure;
        }
    }

    void close() {
        keepers.forEach(ScheduleKeeper::close);
        transport.close();
    }

    /** Sends a request to one server. {@code lines} is null unless the answer is a stream. */
    private Transport.Response attempt(int place, Call call, String body, long timeout, Consumer<String> lines) {
        var endpoint = endpoints.get(place);
        try {
            var request = new Transport.Request(
                    call.method, endpoint, call.path, body, credentials.token(), timeout, call.isBinary, call.headers);
            var response = lines != null ? transport.stream(request, lines)
                    : call.isShareable ? transport.sendShared(request) : transport.send(request);
            probes.answered(place);
            if (response.status() >= 300) {
                var refusal = problem(endpoint, response);
                throw response.status() == 401 && credentials.refused() ? refusal.local() : refusal;
            }
            return response;
        } catch (Transport.NotSentException failure) {
            probes.unanswered();
            var text = "no server answers: " + endpoint + ": " + failure.getMessage();
            var unsent = new CodeqException(CodeqException.UNAVAILABLE, text, true, failure);
            throw isUntrusted(failure) ? unsent.local() : unsent;
        } catch (IOException failure) {
            probes.unanswered();
            throw lost(endpoint, failure.getMessage(), failure);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
            throw lost(endpoint, "the thread was interrupted", interruption);
        }
    }

    private static boolean isUntrusted(Throwable failure) {
        return failure != null && (failure instanceof CertificateException || isUntrusted(failure.getCause()));
    }

    private static CodeqException lost(String endpoint, String text, Throwable cause) {
        var message = "the request may have taken effect: " + endpoint + ": " + text;
        return new CodeqException(CodeqException.OUTCOME_UNKNOWN, message, false, cause);
    }

    private static CodeqException problem(String endpoint, Transport.Response response) {
        try {
            var problem = Json.standard().read(response.body(), Wire.Item.class);
            if (problem != null && problem.code() != null) {
                return new CodeqException(problem, response.status(), null);
            }
        } catch (Exception notJson) {
            // A proxy may have answered.
        }
        var text = "status " + response.status() + ", but the response is not from a codeq server";
        if (response.status() >= 500) {
            return lost(endpoint, text, null);
        }
        var unexpected = new Wire.Item(CodeqException.UNEXPECTED_RESPONSE, endpoint + ": " + text, true);
        var refusal = new CodeqException(unexpected, response.status(), null);
        // A smaller request helps after 413, and patience after 404, 408 and 429.
        return refusal.isFinal() && response.status() != 413 ? refusal.local() : refusal;
    }

    private static <T> T parse(Transport.Response response, Class<T> type) {
        if (response.status() == 204) {
            return null;
        }
        try {
            return Json.standard().read(response.body(), type);
        } catch (Exception failure) {
            throw new CodeqException(CodeqException.OUTCOME_UNKNOWN, "invalid response: " + failure.getMessage(), false, failure);
        }
    }

    static String writeBody(Object body) {
        try {
            return Json.standard().write(body);
        } catch (Exception failure) {
            throw new CodeqException(
                    CodeqException.INVALID_ARGUMENT, "cannot write the request as JSON: " + failure.getMessage(), true, failure);
        }
    }

    /** Converts to nanoseconds, at most {@link #FOREVER}. */
    static long nanos(Duration length) {
        return length.compareTo(Duration.ofNanos(FOREVER)) < 0 ? length.toNanos() : FOREVER;
    }

    /** Returns the pause after a number of failed attempts. It doubles with each attempt, and a random part spreads the clients. */
    static long pause(int tries) {
        long whole = Math.min(FIRST_PAUSE << Math.min(Math.max(tries - 1, 0), 10), LONGEST_PAUSE);
        return whole - ThreadLocalRandom.current().nextLong(whole / 2 + 1);
    }

    /**
     * Returns the pause after a number of failed connections or unknown outcomes. The first {@code atOnce} ones have none,
     * because a node holds a request while the cluster elects a leader.
     */
    static long pauseAfterLoss(int losses, int atOnce, long namedMs) {
        return losses <= atOnce ? 0 : Math.max(pause(losses - atOnce), Duration.ofMillis(namedMs).toNanos());
    }

    /** Returns the pause before an item of a batch is sent again, after a number of failed attempts. */
    static long itemPause(CodeqException failure, int tries) {
        if (failure.isUnknown()) {
            return pauseAfterLoss(tries, 1, failure.retryAfterMs);
        }
        return Math.max(pause(tries), Duration.ofMillis(failure.retryAfterMs).toNanos());
    }

    /** Waits. Returns false, and leaves the thread interrupted, if it was interrupted. */
    static boolean sleep(long nanos) {
        if (nanos <= 0) {
            return !Thread.currentThread().isInterrupted();
        }
        try {
            Thread.sleep(nanos / 1_000_000, (int) (nanos % 1_000_000));
            return true;
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}

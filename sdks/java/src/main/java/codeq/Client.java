package codeq;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** Sends calls to the servers of one cluster, and repeats them where that is useful and harmless. */
final class Client {
    /** Far enough in the future for a call without a time limit, in nanoseconds. */
    static final long FOREVER = Long.MAX_VALUE / 4;
    private static final long FIRST_PAUSE = Duration.ofMillis(50).toNanos();
    private static final long LONGEST_PAUSE = Duration.ofSeconds(2).toNanos();
    /** The time for which a call is repeated before the client logs the reason. */
    private static final long SILENT_TIME = Duration.ofSeconds(1).toNanos();
    private static final System.Logger LOG = System.getLogger("codeq");

    private final Transport transport;
    private final List<String> endpoints;
    private final String token;
    final long retryFor;
    final Sessions sessions = new Sessions();
    /** The index of the server that answered last. */
    private final AtomicInteger preferred = new AtomicInteger();
    /** Whether the client has logged an outage that has not ended yet. */
    private final AtomicBoolean isCut = new AtomicBoolean();

    Client(Transport transport, List<String> endpoints, String token, Duration retryFor) {
        this.transport = transport;
        this.endpoints = endpoints;
        this.token = token;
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
            throw new CodeqException(CodeqException.UNAVAILABLE, "the request was not sent: the thread is interrupted", true, null);
        }
        long begun = System.nanoTime();
        long end = begun + (call.retryFor < 0 ? retryFor : call.retryFor);
        boolean isMaybeDone = false;
        CodeqException said = null;
        for (int tries = 1; ; tries++) {
            int place = preferred.get();
            long sent = System.nanoTime();
            CodeqException failure;
            try {
                var response = attempt(endpoints.get(place), call, body, deadline);
                if (isCut.get()) {
                    isCut.set(false);
                }
                return new Answer<>(parse(response, type), response.isReplayed() && !isMaybeDone, isMaybeDone);
            } catch (CodeqException refusal) {
                failure = refusal;
            }
            failure.isMaybeDone = isMaybeDone;
            if (failure.isFinal()) {
                throw failure;
            }
            // The time for which the server held the request does not count.
            end += Math.min(System.nanoTime() - sent, call.wait);
            isMaybeDone |= !failure.isDefinite();
            if (failure.status() != 0 && failure.isDefinite()) {
                said = failure;
            }
            if (!failure.isAboutAll()) {
                // Another call may have switched to the next server already.
                preferred.compareAndSet(place, (place + 1) % endpoints.size());
            }
            long pause = Math.max(Duration.ofMillis(failure.retryAfterMs).toNanos(), pause(tries - endpoints.size() + 1));
            if (tries < endpoints.size() && !failure.isAboutAll()) {
                pause = 0;
            }
            long next = System.nanoTime() + pause;
            boolean isOver = !failure.isDefinite() && !call.isRepeatable || next - deadline >= 0 || pause > 0 && next - end > 0;
            boolean isSilent = isOver || call.isQuiet || System.nanoTime() - begun < SILENT_TIME;
            if (!isSilent && isCut.compareAndSet(false, true)) {
                LOG.log(Level.WARNING, "a call failed and is repeated: " + failure.getMessage());
            }
            if (isOver || !sleep(pause)) {
                throw last(failure, said, isMaybeDone);
            }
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

    private Transport.Response attempt(String endpoint, Call call, String body, long deadline) {
        long timeout = Math.min(call.timeout + call.wait, deadline - System.nanoTime());
        try {
            var request = new Transport.Request(call.method, endpoint, call.path, body, token, timeout, call.keepAnswer);
            var response = transport.send(request);
            if (response.status() >= 300) {
                throw problem(endpoint, response);
            }
            return response;
        } catch (Transport.NotSentException failure) {
            var text = "no server answers: " + endpoint + ": " + failure.getMessage();
            throw new CodeqException(CodeqException.UNAVAILABLE, text, true, failure);
        } catch (IOException failure) {
            throw lost(endpoint, failure.getMessage(), failure);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
            throw lost(endpoint, "the thread was interrupted", interruption);
        }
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
        return lost(endpoint, "status " + response.status() + ", but the response is not from a codeq server", null);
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

    private static String writeBody(Object body) {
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

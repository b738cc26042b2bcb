package codeq;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/**
 * The transport that lets concurrent creations of single tasks share a request. Times are in nanoseconds.
 *
 * <p>Only the first attempt of a call is shared, and each call receives the answer that a request of its own would have
 * had. So its middleware, its idempotency key and its retries do not depend on the other calls. A thread of the
 * transport sends each shared request, so that the deadline or the interruption of a caller affects no other.
 */
final class Sharing implements Transport {
    /** While this number of requests is in flight to a destination, additional attempts form a group. */
    static final int REQUESTS = 2;
    /** A task with more characters gets its own request, because it would delay the others. */
    static final int TASK_LENGTH = 64 << 10;
    /** In characters. Common proxies accept 1 MiB by default. */
    private static final int REQUEST_LENGTH = 256 << 10;
    /** The longest time for which a group waits for an earlier request, which may be slow. */
    private static final Duration GATHER = Duration.ofMillis(10);
    /** An attempt with less time does not wait for a group. */
    private static final long SHORTEST_TIMEOUT = Duration.ofMillis(200).toNanos();
    /** The time after its limit for which a member still waits, so that the sender can report the reason. */
    private static final long SENDER_MARGIN = Duration.ofMillis(50).toNanos();
    private static final long IDLE_SECONDS = 5;

    private final Transport inner;
    private final long gather;
    private final ExecutorService senders = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), Sharing::newSender);
    // The lock of the transport guards these fields, and those of groups and members that are not final.
    private final Map<Destination, Integer> inFlight = new HashMap<>();
    private final Map<Destination, Group> open = new HashMap<>();
    /** The number of tasks that fill a group. It is halved each time a server or a proxy refuses a request as too large. */
    private int capacity;

    /** What the members of a group have in common. The headers include the trace context. */
    private record Destination(String endpoint, String token, Map<String, String> headers) {}

    /**
     * The attempt of one call.
     *
     * @param reply completes with null if the task was not created, and the caller must send a request of its own
     */
    private record Member(Request request, long end, CompletableFuture<Response> reply) {
        Member(Request request) {
            this(request, System.nanoTime() + request.timeoutNanos(), new CompletableFuture<>());
        }

        long timeLeft() {
            return end - System.nanoTime();
        }
    }

    private static final class Group {
        final Destination destination;
        final CountDownLatch due = new CountDownLatch(1);
        /** The members that still wait, in the order of their calls. */
        final List<Member> members = new ArrayList<>();
        int length;
        boolean isSent;
        /** The thread that waits for the answer, or null. */
        Thread sender;

        Group(Destination destination) {
            this.destination = destination;
        }
    }

    Sharing(Transport inner) {
        this(inner, Call.ITEMS, GATHER);
    }

    Sharing(Transport inner, int capacity, Duration gather) {
        this.inner = inner;
        this.capacity = capacity;
        this.gather = gather.toNanos();
    }

    private static Thread newSender(Runnable work) {
        var thread = new Thread(null, work, "codeq-create", 0, false);
        thread.setDaemon(true);
        return thread;
    }

    @Override
    public Response sendShared(Request request) throws IOException, InterruptedException {
        if (request.body().length() > TASK_LENGTH || request.timeoutNanos() < SHORTEST_TIMEOUT) {
            return inner.send(request);
        }
        var destination = new Destination(request.endpoint(), request.token(), request.headers());
        var member = new Member(request);
        Group group;
        boolean isFirst;
        synchronized (this) {
            isFirst = !open.containsKey(destination);
            group = isFirst && inFlight.getOrDefault(destination, 0) < REQUESTS ? null : join(destination, member);
            if (group == null) {
                begin(destination);
            }
        }
        if (group == null) {
            try {
                return inner.send(request);
            } finally {
                end(destination);
            }
        }
        var response = await(group, member, isFirst);
        if (response != null) {
            return response;
        }
        long left = member.timeLeft();
        if (left <= 0) {
            // A request without time could make a definite outcome unknown.
            throw new NotSentException(LATE, null);
        }
        return inner.send(request.within(left));
    }

    private synchronized Group join(Destination destination, Member member) {
        var group = open.computeIfAbsent(destination, Group::new);
        group.members.add(member);
        group.length += member.request.body().length();
        if (group.members.size() >= capacity || group.length > REQUEST_LENGTH) {
            open.remove(destination);
            group.due.countDown();
        }
        return group;
    }

    /** Returns the reply to a member. The first member of a group starts the request, even if it is interrupted. */
    private Response await(Group group, Member member, boolean isFirst) throws IOException, InterruptedException {
        boolean mustStart = isFirst;
        try {
            if (isFirst) {
                group.due.await(gather, TimeUnit.NANOSECONDS);
                mustStart = false;
                start(group);
            }
            return member.reply.get(member.timeLeft() + SENDER_MARGIN, TimeUnit.NANOSECONDS);
        } catch (InterruptedException interruption) {
            if (leave(group, member)) {
                throw interruption;
            }
            Thread.currentThread().interrupt();
            throw CodeqException.interrupted();
        } catch (TimeoutException late) {
            if (!leave(group, member)) {
                throw new NotSentException(LATE, late);
            }
            inner.closeIdle();
            throw new IOException(LATE, late);
        } catch (ExecutionException failure) {
            var cause = failure.getCause();
            throw cause instanceof IOException missed ? missed : new IOException(cause.toString(), cause);
        } finally {
            if (mustStart) {
                start(group);
            }
        }
    }

    /** Removes a member, and ends the request with its last member. Returns whether the task may have been sent. */
    private synchronized boolean leave(Group group, Member member) {
        group.members.remove(member);
        if (group.members.isEmpty() && group.sender != null) {
            group.sender.interrupt();
        }
        return group.isSent;
    }

    /** Closes a group, and passes it to a sender if it has several members. */
    private void start(Group group) {
        List<Member> members;
        synchronized (this) {
            open.remove(group.destination, group);
            members = List.copyOf(group.members);
            begin(group.destination);
        }
        boolean isStarted = false;
        try {
            if (members.size() > 1) {
                senders.execute(() -> sendGroup(group));
                isStarted = true;
            }
        } catch (RejectedExecutionException closed) {
            // The client is closed, and its calls still work.
        } finally {
            if (!isStarted) {
                end(group.destination);
                members.forEach(member -> member.reply.complete(null));
            }
        }
    }

    private void sendGroup(Group group) {
        List<Member> members;
        synchronized (this) {
            members = List.copyOf(group.members);
            group.isSent = true;
            group.sender = Thread.currentThread();
        }
        try {
            var replies = exchange(group, members);
            for (int place = 0; place < members.size(); place++) {
                members.get(place).reply.complete(replies.get(place));
            }
        } catch (Throwable failure) {
            members.forEach(member -> member.reply.completeExceptionally(failure));
        }
    }

    /** Sends the shared request, with the time of the member that has the most. Returns the reply to each member. */
    private List<Response> exchange(Group group, List<Member> members) throws IOException, InterruptedException {
        try {
            if (members.isEmpty()) {
                return List.of();
            }
            long timeout = Collections.max(members.stream().map(Member::timeLeft).toList());
            var response = inner.send(SharedRequest.of(members.stream().map(Member::request).toList(), timeout));
            if (SharedRequest.isTooLarge(response)) {
                synchronized (this) {
                    capacity = Math.min(capacity, members.size() / 2);
                }
            }
            return SharedRequest.divide(response, members.size());
        } finally {
            synchronized (this) {
                group.sender = null;
                end(group.destination);
            }
        }
    }

    private synchronized void begin(Destination destination) {
        inFlight.merge(destination, 1, Integer::sum);
    }

    private synchronized void end(Destination destination) {
        var count = inFlight.compute(destination, (same, before) -> before == 1 ? null : before - 1);
        var waiting = open.get(destination);
        if (waiting != null && (count == null || count < REQUESTS)) {
            waiting.due.countDown();
        }
    }

    @Override
    public Response send(Request request) throws IOException, InterruptedException {
        return inner.send(request);
    }

    @Override
    public Response stream(Request request, Consumer<String> receive) throws IOException, InterruptedException {
        return inner.stream(request, receive);
    }

    @Override
    public void closeIdle() {
        inner.closeIdle();
    }

    @Override
    public void close() {
        senders.shutdown();
        inner.close();
    }

    @Override
    public boolean deliversEveryAnswer() {
        return inner.deliversEveryAnswer();
    }
}

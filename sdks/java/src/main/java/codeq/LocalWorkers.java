package codeq;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;

/** The workers that run in this process. A {@link TestServer} waits for them before it advances its clock. */
final class LocalWorkers {
    /** One element for each worker. */
    static final List<Subscription> RUNNING = new CopyOnWriteArrayList<>();

    private static final long POLL = Duration.ofMillis(10).toNanos();
    /** The time after which ready tasks beside a waiting claim count as held back, as by a rate limit. */
    private static final long HELD_BACK_AFTER = Duration.ofMillis(500).toNanos();

    record Subscription(List<String> endpoints, List<String> queues) {}

    private record Page(List<Queues.Statistics> queues) {}

    private LocalWorkers() {}

    /**
     * Waits until the workers of the server at {@code url} hold no task and can claim none.
     *
     * @throws CodeqException if that takes more than {@code longest}, or if {@code codeq} cannot list the queues
     */
    static void awaitIdle(Codeq codeq, String url, Duration longest) {
        long begun = System.nanoTime();
        long lastActive = begun;
        for (var busy = busyQueues(codeq, url); !busy.isEmpty(); busy = busyQueues(codeq, url)) {
            long now = System.nanoTime();
            if (busy.stream().anyMatch(queue -> queue.leased() > 0 || queue.waiters() == 0)) {
                lastActive = now;
            }
            if (now - lastActive >= HELD_BACK_AFTER) {
                return;
            } else if (now - begun >= Client.nanos(longest) || !Client.sleep(POLL)) {
                var names = busy.stream().map(Queues.Statistics::name).toList();
                throw new CodeqException(CodeqException.TIMEOUT, "the queues " + names + " still have tasks", true, null);
            }
        }
    }

    private static List<Queues.Statistics> busyQueues(Codeq codeq, String url) {
        var names = RUNNING.stream().filter(each -> each.endpoints().contains(url)).flatMap(each -> each.queues().stream()).toList();
        if (names.isEmpty()) {
            return List.of();
        }
        // Single queues could each look idle while a handler of one creates a task in another. A list is one snapshot.
        return ListPage.read(codeq, Queues.PATH, Map.of("limit", 500), Page.class, Page::queues).all()
                .filter(queue -> names.contains(queue.name()) && (queue.leased() > 0 || queue.ready() > 0 && !queue.paused()))
                .toList();
    }
}

package codeq;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/** The statistics, pauses, policies and workers of queues; see {@link Codeq#queues}. */
public final class Queues {
    static final String PATH = "/v1/codeq/queues";
    private static final String POLICIES = "/v1/codeq/admin/topics";

    private final Codeq codeq;

    /**
     * The numbers of tasks in a queue, and its pause. {@code consumers} is the number of workers that hold tasks, and
     * {@code waiters} the number of claims that wait for a task.
     */
    public record Statistics(
            @WireName("command") String name, long ready, long delayed, @WireName("inProgress") long leased, @WireName("dlq") long dead,
            int consumers, long oldestReadyAgeMs, long enqueuedTotal, long completedTotal, long failedTotal, boolean paused,
            String pauseReason, Instant pausedUntil, boolean spread, int waiters) {}

    /**
     * What the servers know about a worker. {@code agent} is its program, and {@code tasks} the number that it holds.
     */
    public record WorkerInfo(
            @WireName("workerId") String id, String agent, @WireName("commands") List<String> queues, int tasks, Instant lastClaimAt) {}

    private record Page(List<Statistics> queues) {}

    private record WorkerPage(List<WorkerInfo> workers) {}

    private record Topic(Map<String, Object> policy, List<ServerWarning> warnings) {}

    Queues(Codeq codeq) {
        this.codeq = codeq;
    }

    /** Returns the statistics of a queue. A queue that has never had a task is empty. */
    public Statistics get(String name) {
        return codeq.send(Call.get(PATH + Call.segment(name)), Statistics.class);
    }

    /** Lists the queues whose names begin with {@code prefix}, or all if it is null. */
    public ListPage<Statistics> list(String prefix) {
        return ListPage.read(codeq, PATH, Wire.object("prefix", prefix), Page.class, Page::queues);
    }

    /** Lists the workers of a queue, or of all queues if {@code name} is null. */
    public ListPage<WorkerInfo> workers(String name) {
        return ListPage.read(codeq, "/v1/codeq/workers", Wire.object("command", name), WorkerPage.class, WorkerPage::workers);
    }

    /** Keeps workers from claiming the tasks of a queue: for {@code length}, or until {@link #resume} if it is null. */
    public Statistics pause(String name, String reason, Duration length) {
        var body = Wire.object("reason", reason, "durationSeconds", NewTask.seconds(length));
        return codeq.send(Call.post(PATH + Call.segment(name) + "/pause", body), Statistics.class);
    }

    /** Ends the pause of a queue. */
    public Statistics resume(String name) {
        return codeq.send(Call.post(PATH + Call.segment(name) + "/resume", null), Statistics.class);
    }

    /** Prepares an operation that deletes ready and delayed tasks of a queue. */
    public BulkOperation.Plan purge(String name, TaskFilter filter) {
        return new BulkOperation.Plan(codeq, PATH + Call.segment(name) + "/purge", filter, name);
    }

    /**
     * Deletes a queue.
     *
     * @throws CodeqException with the code {@link CodeqException#QUEUE_NOT_EMPTY} if it has live tasks, dead letters or
     *     schedules
     */
    public void delete(String name) {
        codeq.send(Call.write("DELETE", PATH + Call.segment(name), null), Json.Raw.class);
    }

    /** Returns the policy of a queue. */
    public QueuePolicy policy(String name) {
        return policy(Call.get(POLICIES + Call.segment(name)));
    }

    /** Replaces the policy of a queue. */
    public QueuePolicy setPolicy(String name, QueuePolicy policy) {
        return policy(Call.write("PUT", POLICIES + Call.segment(name), policy.wire));
    }

    /** Deletes the policy of a queue. Its tasks remain. */
    public void deletePolicy(String name) {
        codeq.send(Call.write("DELETE", POLICIES + Call.segment(name), null).query(Map.of("deletionPolicy", "Delete")), Json.Raw.class);
    }

    private QueuePolicy policy(Call call) {
        var topic = codeq.send(call, Topic.class);
        return new QueuePolicy(topic.policy(), Wire.list(topic.warnings()));
    }
}

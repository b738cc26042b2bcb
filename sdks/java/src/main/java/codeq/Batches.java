package codeq;

import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/** Creates and reads batches of tasks with dependencies and callbacks; see {@link Codeq#batches}. */
public final class Batches {
    private static final String PATH = "/v1/codeq/batches";

    private final Codeq codeq;

    /** A batch as a server returned it. {@code called} contains the callback tasks that it has started. */
    public record Batch(
            @WireName("batchId") String id, boolean sealed, boolean cancelled, Counts counts, List<Callback> called, Instant createdAt,
            List<ServerWarning> warnings) {
        /** Replaces absent warnings with an empty list. */
        public Batch {
            warnings = Wire.list(warnings);
        }
    }

    /**
     * The numbers of tasks in a batch. Waiting tasks wait for others, and active ones are in their queues or with
     * workers.
     */
    public record Counts(int waiting, int active, int completed, int failed, int dead, int cancelled) {}

    /** A callback task. {@code when} is {@code ended}, {@code succeeded} or {@code died}. */
    public record Callback(String when, String taskId) {}

    /**
     * A task of a batch. {@code state} is {@code WAITING}, {@code ACTIVE}, or the state in which the task has ended.
     * {@code taskId} is null until the task is in its queue.
     */
    public record Member(int number, String name, String state, String taskId) {}

    private record Page(List<Member> tasks) {}

    Batches(Codeq codeq) {
        this.codeq = codeq;
    }

    /** Creates a batch with all its tasks, or with none. */
    public Batch create(NewBatch batch) {
        return change(PATH, batch.key, batch.wire(codeq));
    }

    /** Adds the tasks of {@code more} to an open batch. {@code more} cannot have callbacks or be open. */
    public Batch add(String id, NewBatch more) {
        var body = more.wire(codeq);
        if (body.size() > 1) {
            throw CodeqException.invalid("only tasks can be added to a batch");
        }
        return change(PATH + Call.segment(id) + "/tasks", more.key, body);
    }

    /** Closes an open batch, so that it can end. */
    public Batch seal(String id) {
        return change(PATH + Call.segment(id) + "/tasks", null, Map.of("seal", true));
    }

    /** Cancels a batch with its tasks. */
    public Batch cancel(String id) {
        return codeq.send(Call.post(PATH + Call.segment(id) + "/cancel", null), Batch.class);
    }

    /** Returns a batch. */
    public Batch get(String id) {
        return codeq.send(Call.get(PATH + Call.segment(id)), Batch.class);
    }

    /** Lists the tasks of a batch. */
    public ListPage<Member> tasks(String id) {
        return ListPage.read(codeq, PATH + Call.segment(id) + "/tasks", Map.of(), Page.class, Page::tasks);
    }

    /** Sends a request that has no further effect if the client repeats it. */
    private Batch change(String path, String key, Object body) {
        return codeq.send(Call.post(path, body).header("Idempotency-Key", key == null ? UUID.randomUUID().toString() : key), Batch.class);
    }
}

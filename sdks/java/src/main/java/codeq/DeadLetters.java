package codeq;

import java.time.Instant;
import java.util.List;

/**
 * The tasks whose attempts have all failed; see {@link Codeq#deadLetters}. {@link Task#redrive} repeats a single one.
 */
public final class DeadLetters {
    private static final String PATH = "/v1/codeq/dlq";

    private final Codeq codeq;

    /**
     * The dead letters of one queue that have similar errors. {@link TaskFilter#fingerprint} selects them.
     * {@code location} is the application's innermost frame, or null. If the messages differ, {@code title} has
     * placeholders, {@code variants} has up to 10 messages, and {@code otherCount} counts the tasks with other messages.
     */
    public record Group(
            @WireName("command") String queue, String error, long count, String fingerprint, Instant firstAt, Instant lastAt,
            List<String> sampleIds, String title, String location, List<Variant> variants, long otherCount) {
        /** Replaces absent variants with an empty list. */
        public Group {
            variants = Wire.list(variants);
        }
    }

    /** The tasks of a group that have the same message. */
    public record Variant(String message, long count, String fingerprint) {}

    /** Groups, the largest first. {@code partial} says that they count only a part of the dead letters. */
    public record Groups(List<Group> groups, boolean partial) {}

    DeadLetters(Codeq codeq) {
        this.codeq = codeq;
    }

    /** Lists dead letters with their payloads. */
    public ListPage<Task> list(TaskFilter filter) {
        return codeq.listTasks(PATH, filter);
    }

    /** Groups dead letters by queue and error, and with {@link TaskFilter#states} also failed tasks. */
    public Groups groups(TaskFilter filter) {
        return codeq.send(Call.get(PATH + "/groups").query(filter.parameters()).query(Call.CURRENT), Groups.class);
    }

    /** Prepares an operation that returns dead letters to their queues. */
    public BulkOperation.Plan redrive(TaskFilter filter) {
        return new BulkOperation.Plan(codeq, PATH + "/redrive", filter, null);
    }

    /** Prepares an operation that deletes dead letters. Without a condition, it needs {@link BulkOperation.Plan#all}. */
    public BulkOperation.Plan purge(TaskFilter filter) {
        return new BulkOperation.Plan(codeq, PATH + "/purge", filter, "purge");
    }
}

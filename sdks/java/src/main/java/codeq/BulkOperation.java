package codeq;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/** A change of many tasks that the server runs in the background, as the server returned it. */
public final class BulkOperation {
    private static final String PATH = "/v1/codeq/operations";

    private final Codeq codeq;
    private final Status status;

    /**
     * The progress of an operation. {@code state} is {@code RUNNING}, {@code STOPPED}, {@code SUCCEEDED} or
     * {@code FAILED}. Each processed task is changed or skipped; {@code skippedBy} has the reasons. {@code inBatches}
     * counts the changed tasks that belong to a batch.
     */
    public record Status(
            @WireName("operationId") String id, String kind, String state, boolean dryRun, long processed, long changed, long skipped,
            String error, List<ServerWarning> warnings, Map<String, Long> skippedBy, long inBatches, List<Hold> heldBy) {
        /** Replaces absent lists and reasons with empty ones. */
        public Status {
            warnings = Wire.list(warnings);
            skippedBy = skippedBy == null ? Map.of() : skippedBy;
            heldBy = Wire.list(heldBy);
        }
    }

    /** A limit at which a redrive waits for room: {@code maxPending}, {@code maxTasks} or {@code maxBytes}. */
    public record Hold(@WireName("command") String queue, String limit) {}

    /** An operation that has no effect before {@link #start}. */
    public static final class Plan {
        private final Codeq codeq;
        private final String path;
        private final Map<String, Object> body;

        Plan(Codeq codeq, String path, TaskFilter filter, String confirm) {
            this.codeq = codeq;
            this.path = path;
            var parameters = filter.ofOperation();
            body = Wire.object("filter", parameters.isEmpty() ? null : parameters, "confirm", confirm);
        }

        /** Confirms that {@link DeadLetters#purge} has no condition. Only that operation accepts it. */
        public Plan all() {
            body.put("all", true);
            return this;
        }

        /** Makes the operation only count the tasks. */
        public Plan dryRun() {
            body.put("dryRun", true);
            return this;
        }

        /** Sets the maximum number of tasks per second. */
        public Plan ratePerSecond(int rate) {
            body.put("ratePerSecond", rate);
            return this;
        }

        /** Makes a redrive continue to count the attempts of each task, instead of starting again with 1. */
        public Plan keepAttempts() {
            return ofRedrive("attempts", "keep");
        }

        /** Postpones the tasks that a redrive returns to their queues. */
        public Plan delay(Duration delay) {
            return ofRedrive("delaySeconds", NewTask.seconds(delay));
        }

        /** Replaces the priority of the tasks that a redrive returns to their queues. */
        public Plan priority(int priority) {
            return ofRedrive("priority", priority);
        }

        /** Keeps or clears the saved state of the tasks that a redrive returns to their queues. */
        public Plan savedState(SavedStateRule rule) {
            return ofRedrive("savedState", rule.wire());
        }

        /** Sets whether a redrive is forced; see {@link Task#redrive(SavedStateRule, boolean)}. */
        public Plan force(boolean isForced) {
            return ofRedrive("force", isForced);
        }

        /** Sets whether a redrive waits at a full queue, or skips the task. */
        public Plan whenFull(WhenFull rule) {
            return ofRedrive("whenFull", WhenFull.wire(rule));
        }

        private Plan ofRedrive(String field, Object value) {
            if (!path.endsWith("/redrive") && !path.endsWith("/retry")) {
                throw CodeqException.invalid("only a redrive has the option " + field);
            }
            body.put(field, value);
            return this;
        }

        /** Starts the operation. */
        public BulkOperation start() {
            return new BulkOperation(codeq, Call.post(path, body).once());
        }
    }

    private BulkOperation(Codeq codeq, Call call) {
        this.codeq = codeq;
        status = codeq.send(call, Status.class);
    }

    static BulkOperation read(Codeq codeq, String id) {
        return new BulkOperation(codeq, Call.get(PATH + Call.segment(id)));
    }

    /** Returns the progress at the time of the server's answer. */
    public Status status() {
        return status;
    }

    /** Reads the limits at which the operation now waits for room. */
    public List<Hold> heldBy() {
        return refresh().status.heldBy();
    }

    /** Reads the operation again. */
    public BulkOperation refresh() {
        return read(codeq, status.id());
    }

    /** Stops the operation. */
    public BulkOperation stop() {
        return new BulkOperation(codeq, Call.post(PATH + Call.segment(status.id()) + "/stop", null));
    }

    /** Continues a stopped operation. */
    public BulkOperation resume() {
        return new BulkOperation(codeq, Call.post(PATH + Call.segment(status.id()) + "/resume", null));
    }
}

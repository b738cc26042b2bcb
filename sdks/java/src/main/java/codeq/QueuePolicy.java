package codeq;

import java.lang.reflect.Type;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The rules of a queue. A field that is not set leaves the decision to the settings of the server. A policy is
 * immutable.
 *
 * <pre>{@code
 * codeq.queues().setPolicy("mail", QueuePolicy.EMPTY.with(QueuePolicy.MAX_IN_FLIGHT, 20));
 * }</pre>
 */
public final class QueuePolicy {
    /** The policy in which no field is set. */
    public static final QueuePolicy EMPTY = new QueuePolicy(Map.of(), List.of());

    /** The default number of attempts of new tasks, and the most that they can have. */
    public static final Field<Integer> MAX_ATTEMPTS = new Field<>("maxAttempts", Integer.class);
    /** The maximum number of workers that hold tasks at one time; see {@link Worker.Builder#instance}. */
    public static final Field<Integer> MAX_CONSUMERS = new Field<>("maxConsumers", Integer.class);
    /** The maximum duration of an attempt. */
    public static final Field<Double> MAX_RUN_SECONDS = new Field<>("maxRunSeconds", Double.class);
    /** Whether to spread the queue over all shards. A limit, except for the size of payloads, returns it to one shard. */
    public static final Field<Boolean> SPREAD = new Field<>("spread", Boolean.class);
    /** How long an idempotency key remains bound. */
    public static final Field<Double> IDEMPOTENCY_WINDOW_SECONDS = new Field<>("idempotencyWindowSeconds", Double.class);
    /** The priorities that new tasks can have. */
    public static final Field<List<Integer>> PRIORITY_TIERS = new Field<>("priorityTiers", new JsonType<List<Integer>>() {}.type);
    /** How many tasks of a fairness key workers get in a round. */
    public static final Field<Map<String, Integer>> FAIRNESS_WEIGHTS =
            new Field<>("fairnessWeights", new JsonType<Map<String, Integer>>() {}.type);
    /** The label of the queue's dead letters. */
    public static final Field<String> DEAD_LETTER_TOPIC = new Field<>("deadLetterTopicRef", String.class);
    /** How the delay between attempts grows; see {@link NewTask#backoff}. */
    public static final Field<String> BACKOFF_POLICY = new Field<>("backoff.policy", String.class);
    /** The delay after the first failure. */
    public static final Field<Double> BACKOFF_BASE_SECONDS = new Field<>("backoff.baseSeconds", Double.class);
    /** The maximum delay between attempts. */
    public static final Field<Double> BACKOFF_MAX_SECONDS = new Field<>("backoff.maxSeconds", Double.class);
    /** The length of a lease if a claim requests none. */
    public static final Field<Double> LEASE_DEFAULT_SECONDS = new Field<>("lease.defaultSeconds", Double.class);
    /** The minimum length of a lease. */
    public static final Field<Double> LEASE_MIN_SECONDS = new Field<>("lease.minSeconds", Double.class);
    /** The maximum length of a lease. */
    public static final Field<Double> LEASE_MAX_SECONDS = new Field<>("lease.maxSeconds", Double.class);
    /** The maximum number of leased tasks. */
    public static final Field<Integer> MAX_IN_FLIGHT = new Field<>("limits.maxInFlight", Integer.class);
    /** The maximum number of leased tasks with the same fairness key. */
    public static final Field<Integer> MAX_IN_FLIGHT_PER_KEY = new Field<>("limits.maxInFlightPerKey", Integer.class);
    /** How many tasks can start in a minute. */
    public static final Field<Integer> CLAIMS_PER_MINUTE = new Field<>("limits.claimsPerMinute", Integer.class);
    /** How many tasks with the same fairness key can start in a minute. */
    public static final Field<Integer> CLAIMS_PER_MINUTE_PER_KEY = new Field<>("limits.claimsPerMinutePerKey", Integer.class);
    /** The average time between two starts. It replaces {@link #CLAIMS_PER_MINUTE} for slow rates. */
    public static final Field<Integer> CLAIM_INTERVAL_SECONDS = new Field<>("limits.claimIntervalSeconds", Integer.class);
    /**
     * The average time between two starts with the same fairness key. It replaces {@link #CLAIMS_PER_MINUTE_PER_KEY}.
     */
    public static final Field<Integer> CLAIM_INTERVAL_SECONDS_PER_KEY = new Field<>("limits.claimIntervalSecondsPerKey", Integer.class);
    /** How many tasks can start at once after a quiet time. */
    public static final Field<Integer> CLAIM_BURST = new Field<>("limits.claimBurst", Integer.class);
    /** How many tasks with the same fairness key can start at once after a quiet time. */
    public static final Field<Integer> CLAIM_BURST_PER_KEY = new Field<>("limits.claimBurstPerKey", Integer.class);
    /** The maximum number of ready and delayed tasks. */
    public static final Field<Integer> MAX_PENDING = new Field<>("limits.maxPending", Integer.class);
    /** The maximum number of ready and delayed tasks with the same fairness key. */
    public static final Field<Integer> MAX_PENDING_PER_KEY = new Field<>("limits.maxPendingPerKey", Integer.class);
    /** The maximum size of a payload. */
    public static final Field<Integer> MAX_PAYLOAD_BYTES = new Field<>("limits.maxPayloadBytes", Integer.class);
    /** How long ended tasks are kept, unless a field for their state is set. */
    public static final Field<Integer> RETENTION_SECONDS = new Field<>("retentionSeconds", Integer.class);
    /** How long completed tasks are kept. */
    public static final Field<Integer> RETENTION_COMPLETED_SECONDS = new Field<>("retention.completedSeconds", Integer.class);
    /** How long failed and cancelled tasks are kept. */
    public static final Field<Integer> RETENTION_FAILED_SECONDS = new Field<>("retention.failedSeconds", Integer.class);
    /** How long dead letters are kept. */
    public static final Field<Integer> RETENTION_DEAD_SECONDS = new Field<>("retention.deadLetteredSeconds", Integer.class);

    /** It keeps the fields of later servers, so that changing a policy does not remove them. */
    final Map<String, Object> wire;
    private final List<ServerWarning> warnings;

    /** A field of a policy whose values have the type {@code T}. */
    public static final class Field<T> {
        /** The name of a member, or of an object and its member. */
        private final String[] path;
        private final Type type;

        private Field(String path, Type type) {
            this.path = path.split("\\.");
            this.type = type;
        }
    }

    QueuePolicy(Map<String, Object> wire, List<ServerWarning> warnings) {
        this.wire = wire;
        this.warnings = warnings;
    }

    /** Returns the value of a field, or null. */
    public <T> T get(Field<T> field) {
        var value = field.path.length == 1 ? wire.get(field.path[0]) : group(field).get(field.path[1]);
        @SuppressWarnings("unchecked") // The field has the type of T.
        var typed = (T) StandardJson.INSTANCE.readGeneric(StandardJson.INSTANCE.write(value), field.type);
        return typed;
    }

    /** Returns this policy with another value of a field. Null removes the field. */
    public <T> QueuePolicy with(Field<T> field, T value) {
        var changed = new LinkedHashMap<>(wire);
        if (field.path.length == 1) {
            changed.compute(field.path[0], (name, old) -> value);
        } else {
            var group = new LinkedHashMap<Object, Object>(group(field));
            group.compute(field.path[1], (name, old) -> value);
            changed.put(field.path[0], group);
        }
        return new QueuePolicy(changed, List.of());
    }

    /** Returns the fields that the server has changed or ignored. Set by {@link Queues#setPolicy}. */
    public List<ServerWarning> warnings() {
        return warnings;
    }

    private Map<?, ?> group(Field<?> field) {
        return wire.get(field.path[0]) instanceof Map<?, ?> group ? group : Map.of();
    }
}

package codeq;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.TreeMap;

/**
 * A task to create, with its options.
 *
 * <pre>{@code
 * codeq.create(NewTask.of("mail", mail).priority(5).delay(Duration.ofMinutes(1)));
 * }</pre>
 */
public final class NewTask {
    static final String DEBOUNCE = "debounce";

    /** How long an idempotency key is bound to a task. See also {@link NewTask#debounced}. */
    public enum KeyMode {
        /** For a time after the creation, normally a day. */
        WINDOW("window"),
        /** Until the task has ended. */
        UNTIL_ENDED("untilEnded"),
        /** Until the task has ended, but a new task replaces one that still waits. While the task runs, a new one is discarded. */
        REPLACE("replace");

        final String text;

        KeyMode(String text) {
            this.text = text;
        }
    }

    private final String queue;
    private final Object payload;
    private int priority;
    private Duration delay = Duration.ZERO;
    private Instant runAt;
    private int maxAttempts;
    private String key;
    /** The name of the mode in the API. A new constant of {@link KeyMode} would break the switches of programs. */
    private String keyMode;
    private String orderingKey;
    private String fairnessKey;
    private Map<String, Object> backoff;
    private Duration expiresIn;
    private Instant expiresAt;
    private Duration attemptTimeout;
    private String webhook;
    private final Map<String, String> labels = new TreeMap<>();

    private NewTask(String queue, Object payload) {
        this.queue = queue;
        this.payload = payload;
    }

    /** Returns a task for a queue. The payload is any value that the client's {@link Json} converter can write. */
    public static NewTask of(String queue, Object payload) {
        return new NewTask(queue, payload);
    }

    /** Sets the priority, 0 to 9. Workers claim tasks with a higher priority first. Default: 0. */
    public NewTask priority(int priority) {
        this.priority = priority;
        return this;
    }

    /** Postpones the task, with a precision of 1 ms. */
    public NewTask delay(Duration delay) {
        this.delay = delay;
        return this;
    }

    /** Postpones the task to a time. Overrides {@link #delay}. */
    public NewTask runAt(Instant runAt) {
        this.runAt = runAt;
        return this;
    }

    /** Sets the number of attempts after which the task becomes a dead letter. Default: 0, which uses the setting of the server. */
    public NewTask maxAttempts(int maxAttempts) {
        this.maxAttempts = maxAttempts;
        return this;
    }

    /**
     * Sets the idempotency key. Creating a task again with the same key returns the first task. Without a key, the
     * client numbers the task in a producer session, so that a repeated request creates no second task.
     */
    public NewTask key(String key) {
        this.key = key;
        return this;
    }

    /**
     * Sets how long the idempotency key is bound. Default: {@link KeyMode#WINDOW}. Without a {@link #key}, another mode
     * has no effect, and the client logs a warning.
     */
    public NewTask keyMode(KeyMode mode) {
        keyMode = mode == null ? null : mode.text;
        return this;
    }

    /**
     * Debounces the tasks of the {@link #key}, in place of a {@link #keyMode}. The task replaces one with the key that
     * waits, and starts after one that runs. The key is also its ordering key.
     */
    public NewTask debounced() {
        keyMode = DEBOUNCE;
        return this;
    }

    /** Sets the ordering key. Tasks of the queue with the same ordering key run one after the other. */
    public NewTask orderingKey(String key) {
        orderingKey = key;
        return this;
    }

    /** Sets the fairness key, for example a customer. The fairness keys of a queue share its workers. */
    public NewTask fairnessKey(String key) {
        fairnessKey = key;
        return this;
    }

    /**
     * Sets the delays between the attempts. A parameter that is null has the value of the queue.
     *
     * @param policy {@code fixed}, {@code linear}, {@code exponential}, {@code exp_equal_jitter} or {@code exp_full_jitter}
     * @param base the delay after the first failure
     * @param max the maximum delay
     */
    public NewTask backoff(String policy, Duration base, Duration max) {
        backoff = Wire.object("policy", policy, "baseSeconds", seconds(base), "maxSeconds", seconds(max));
        return this;
    }

    /** Cancels the task if no worker has it after this time. */
    public NewTask expiresIn(Duration length) {
        expiresIn = length;
        return this;
    }

    /** Cancels the task if no worker has it at this time. Overrides {@link #expiresIn}. */
    public NewTask expiresAt(Instant time) {
        expiresAt = time;
        return this;
    }

    /** Limits the duration of an attempt, 1 s to 30 days. */
    public NewTask attemptTimeout(Duration longest) {
        attemptTimeout = longest;
        return this;
    }

    /** Adds a label, by which lists find the task. A task can have 16 labels. */
    public NewTask label(String name, String value) {
        labels.put(name, value);
        return this;
    }

    /** Sets a URL that the server calls when the task has ended; see {@link WebhookCall}. */
    public NewTask webhook(String url) {
        webhook = url;
        return this;
    }

    /** Returns the name of the queue. */
    public String queue() {
        return queue;
    }

    /** Returns the payload. */
    public Object payload() {
        return payload;
    }

    /** Returns the task in the format of the API. */
    Map<String, Object> wire(Codeq codeq) {
        if (queue == null) {
            throw CodeqException.invalid("the task has no queue");
        } else if (priority < 0 || priority > 9) {
            throw CodeqException.invalid("invalid priority " + priority + ": expected 0 to 9");
        } else if (delay == null || delay.isNegative()) {
            throw CodeqException.invalid("invalid delay " + delay + ": expected 0 or more");
        } else if (maxAttempts < 0) {
            throw CodeqException.invalid("invalid maximum of attempts " + maxAttempts + ": expected 0 or more");
        }
        Json.Raw text;
        try {
            text = codeq.write(payload);
        } catch (Exception failure) {
            var message = "cannot write the payload for queue \"" + queue + "\" as JSON: " + failure.getMessage();
            throw new CodeqException(CodeqException.INVALID_ARGUMENT, message, true, failure);
        }
        return Wire.object(
                "command", queue,
                "payload", text,
                "priority", priority == 0 ? null : priority,
                "delaySeconds", runAt != null || delay.isZero() ? null : seconds(delay),
                "runAt", runAt,
                "maxAttempts", maxAttempts == 0 ? null : maxAttempts,
                "idempotencyKey", key == null || key.isEmpty() ? null : key,
                "idempotencyMode", keyMode,
                "orderingKey", orderingKey,
                "fairnessKey", fairnessKey,
                "retry", backoff,
                "expiresInSeconds", seconds(expiresIn),
                "expiresAt", expiresAt,
                "attemptTimeoutSeconds", seconds(attemptTimeout),
                "labels", labels.isEmpty() ? null : labels,
                "webhook", webhook);
    }

    /** Converts to the unit of the API, with a precision of 1 ms. Returns null for null. */
    static Double seconds(Duration length) {
        return length == null ? null : (length.getSeconds() * 1000.0 + length.toMillisPart()) / 1000;
    }
}

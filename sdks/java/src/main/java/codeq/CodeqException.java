package codeq;

/**
 * A failed call. {@link #code} is the stable code of the server's error, or one of {@link #UNAVAILABLE}, {@link #OUTCOME_UNKNOWN},
 * {@link #INVALID_ARGUMENT} and {@link #TIMEOUT}. All codes of the server can occur, not only the constants of this class.
 */
public class CodeqException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** No server answered in time. The call had no effect. */
    public static final String UNAVAILABLE = "unavailable";
    /** The request was sent, but no usable answer arrived. It may have had an effect. */
    public static final String OUTCOME_UNKNOWN = "outcome_unknown";
    /** The client did not send the request, because an option, a payload or another argument is invalid. */
    public static final String INVALID_ARGUMENT = "invalid_argument";
    /** A proxy or another program refused or redirected the request. The call had no effect. */
    public static final String UNEXPECTED_RESPONSE = "unexpected_response";
    /** The task has not ended within the time for which the caller waited. */
    public static final String TIMEOUT = "timeout";
    /** The task has ended and cannot be cancelled. */
    public static final String ALREADY_FINISHED = "already_finished";
    /** The idempotency key was used with another payload. */
    public static final String IDEMPOTENCY_CONFLICT = "idempotency_conflict";
    /** The server has no space for new tasks. */
    public static final String NO_SPACE = "no_space";
    /** The task belongs to no batch. */
    public static final String NOT_IN_BATCH = "not_in_batch";
    /** The payload is larger than the server allows. */
    public static final String PAYLOAD_TOO_LARGE = "payload_too_large";
    /** The queue has live tasks, dead letters or schedules, so it cannot be deleted. */
    public static final String QUEUE_NOT_EMPTY = "queue_not_empty";
    /** The tenant has as many live tasks as its quota allows. */
    public static final String QUOTA_EXCEEDED = "quota_exceeded";
    /** The saved state of a task would have more than 64 KiB. */
    public static final String STATE_TOO_LARGE = "state_too_large";
    /** There is no task with this id. */
    public static final String TASK_NOT_FOUND = "task_not_found";

    private final String code;
    private final boolean isDefinite;
    private final int status;
    private final String field;
    private final String taskId;
    private final String requestId;
    /** The time for which the server asks the client to wait. */
    final long retryAfterMs;
    /** Whether an earlier attempt of the call may have had an effect. */
    boolean isMaybeDone;
    /** Whether the client repeated the call for as long as it may. */
    boolean isSettled;
    /**
     * Whether the fault lies in the token source, a certificate or a proxy. Another server may work. Waiting helps only
     * after a repair, so only workers do it.
     */
    boolean isLocal;
    /** Whether the server had no capacity for the saved state or the children of a leased task. */
    boolean releasesTask;

    CodeqException(String code, String message, boolean isDefinite, Throwable cause) {
        this(new Wire.Item(code, message, isDefinite), 0, cause);
    }

    CodeqException(Wire.Item problem, int status, Throwable cause) {
        super(describe(problem), cause);
        code = problem.code();
        isDefinite = problem.definite();
        field = problem.field();
        taskId = problem.taskId();
        requestId = problem.requestId();
        retryAfterMs = problem.retryAfterMs();
        this.status = status;
    }

    static CodeqException invalid(String message) {
        return new CodeqException(INVALID_ARGUMENT, message, true, null);
    }

    static CodeqException interrupted() {
        return new CodeqException(UNAVAILABLE, "the request was not sent: the thread is interrupted", true, null);
    }

    private CodeqException(String effect, CodeqException refusal) {
        super(effect + refusal.getMessage(), refusal);
        code = refusal.code;
        isDefinite = false;
        field = refusal.field;
        taskId = refusal.taskId;
        requestId = refusal.requestId;
        retryAfterMs = refusal.retryAfterMs;
        status = refusal.status;
    }

    /** Returns this error for a call of which an earlier attempt may have had an effect. */
    CodeqException indefinite() {
        return isDefinite ? after("an earlier attempt may have taken effect; the last one failed: ") : this;
    }

    /** Returns this error for a call that had an effect before it. {@code effect} is the beginning of the message. */
    CodeqException after(String effect) {
        return new CodeqException(effect, this);
    }

    CodeqException local() {
        isLocal = true;
        return this;
    }

    private static String describe(Wire.Item problem) {
        return problem.text() + " (" + problem.code() + (problem.field() == null ? "" : ", field " + problem.field()) + ")";
    }

    /** Returns the stable code of the error. */
    public String code() {
        return code;
    }

    /** Returns whether the call certainly had no effect. */
    public boolean isDefinite() {
        return isDefinite;
    }

    /** Returns the HTTP status, or 0 if no server answered. */
    public int status() {
        return status;
    }

    /** Returns the invalid input as a dotted path, or null. */
    public String field() {
        return field;
    }

    /** Returns the id of the task to which the idempotency key belongs, or null. */
    public String taskId() {
        return taskId;
    }

    /** Returns the id of the request in the server's log, or null. */
    public String requestId() {
        return requestId;
    }

    /** Returns whether the server would refuse the same request again, regardless of its current state. */
    public boolean isFinal() {
        return isDefinite && !isLocal && !isUnrouted()
                && status != 0 && status != 408 && status != 429 && status != 503 && status != 507;
    }

    /** Returns whether the outcome is unknown, as after the loss of a leader, and no server asks for a pause. */
    boolean isUnknown() {
        return !isDefinite && status != 429 && status != 503 && status != 507;
    }

    /** Returns whether the connection has failed or the outcome is unknown. */
    boolean isLoss() {
        return isUnknown() || status == 0 && !isLocal;
    }

    /** Returns whether every server of the cluster would give the same answer. */
    boolean isAboutAll() {
        return status == 429 || status == 507 || isFinal();
    }

    /** Returns whether another program has answered 404, as a proxy does while it lacks a route. */
    boolean isUnrouted() {
        return status == 404 && code.equals(UNEXPECTED_RESPONSE);
    }

    /** Returns whether the server refuses the request until other tasks have ended or were deleted. */
    boolean lacksCapacity() {
        return code.equals(NO_SPACE) || code.equals(QUOTA_EXCEEDED) || code.equals("queue_full");
    }

    /** Returns whether the server refused the request because the lease has ended. */
    boolean isLeaseLost() {
        return switch (code) {
            case "lease_lost", "not_in_progress", "not_owner", TASK_NOT_FOUND -> true;
            default -> false;
        };
    }
}

package codeq;

/** The state of a task. */
public enum TaskState {
    /** A state that a later version of the server has introduced. */
    UNKNOWN,
    /** The task waits in its batch. A list has such a task only if its filter names this state. */
    WAITING,
    /** The task waits for its start time. */
    DELAYED,
    /** A worker can claim the task. */
    READY,
    /** A worker processes the task. */
    LEASED,
    /** A worker completed the task. */
    COMPLETED,
    /** The task failed without a retry. */
    FAILED,
    /** The task is a dead letter: all its attempts failed. */
    DEAD,
    /** The task was cancelled. */
    CANCELLED;

    /** Returns the state with a name of the API. */
    static TaskState of(String name) {
        for (var state : values()) {
            if (state.name().equals(name)) {
                return state;
            }
        }
        return UNKNOWN;
    }

    /** Returns whether a task in this state has ended. */
    public boolean hasEnded() {
        return compareTo(COMPLETED) >= 0;
    }
}

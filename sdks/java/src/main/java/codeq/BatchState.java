package codeq;

/** The state of a batch. */
public enum BatchState {
    /** A state that a later version of the server has introduced. */
    @WireDefault
    UNKNOWN,
    /** The batch is not sealed. */
    OPEN,
    /** The batch is sealed, and a task runs or is in its queue. */
    RUNNING,
    /** All tasks have completed. */
    SUCCEEDED,
    /** No task runs, and not all have completed. */
    FAILED,
    /** The batch was cancelled. */
    CANCELLED
}

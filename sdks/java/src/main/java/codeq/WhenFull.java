package codeq;

import java.util.Locale;

/** What happens to tasks at {@code maxPending} or at a quota. The default is {@link #WAIT}. */
public enum WhenFull {
    /** The tasks wait for free capacity. */
    WAIT,
    /** The server refuses new tasks with status 429, and a bulk redrive skips a task. */
    REFUSE;

    /** Returns null for null. */
    static String wire(WhenFull rule) {
        return rule == null ? null : rule.name().toLowerCase(Locale.ROOT);
    }
}

package codeq;

import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;

/** The idempotency keys and producer sessions of a {@link MemoryServer}. */
final class MemoryKeys {
    private static final Pattern SESSION = Pattern.compile("codeq-session:([0-9a-f]{32}):([0-9]{1,16}):([0-9]{1,16})");

    /** The highest floor of each session. */
    private final Map<String, Long> floors = new HashMap<>();

    /**
     * The key of a new task.
     *
     * @param name the same text for all repeats of the creation, or null if the task has no key
     * @param shown the key that the task shows, or null
     * @param isSettled whether the creation is a late duplicate in a producer session
     */
    record Key(String name, String shown, boolean isSettled) {}

    /** Reads the member {@code sessionKey}. It has no effect without a mode, or if it has another form. */
    Key readSessionKey(MemoryTask.Body task) {
        boolean hasMode = task.idempotencyMode() != null && !task.idempotencyMode().equals(NewTask.KeyMode.WINDOW.text);
        boolean hasEffect = hasMode && task.sessionKey() != null && SESSION.matcher(task.sessionKey()).matches();
        return read(task.command(), hasEffect ? task.sessionKey() : null, null);
    }

    Key read(String queue, String key, String mode) {
        if (key == null) {
            return new Key(null, null, false);
        }
        var parts = SESSION.matcher(key);
        if (mode != null || !parts.matches()) {
            return new Key(queue + " " + key, key, false);
        }
        long floor = floors.merge(parts.group(1), Long.parseLong(parts.group(3)), Math::max);
        return new Key(parts.group(1) + ":" + parts.group(2), null, Long.parseLong(parts.group(2)) < floor);
    }
}

package codeq;

import java.util.HexFormat;
import java.util.TreeSet;

/**
 * Makes the idempotency keys of the tasks for which the program names none, and the additional keys of debounced tasks.
 * Each key contains a producer session, the task's sequence number and the lowest one that is not settled, so the server
 * can forget the keys below it.
 * The low 32 bits of a sequence are random, so that copies of a process make different keys.
 */
final class Sessions {
    /** Keeps each sequence below 2^53. */
    private static final long COUNTS = 1 << 21;

    private Session current;

    private static final class Session {
        final String id = newId();
        final TreeSet<Long> unsettled = new TreeSet<>();
        long next = 1;
    }

    /** The idempotency key of one creation. */
    record Key(String text, Session session, long count) {}

    private static String newId() {
        var hex = HexFormat.of();
        return hex.toHexDigits(System.currentTimeMillis(), 12)
                + hex.toHexDigits(RandomBits.next(), 4) + hex.toHexDigits(RandomBits.next());
    }

    /** Returns the key for a creation that is about to be sent. The caller passes it to {@link #end}. */
    synchronized Key begin() {
        if (current == null || current.next == COUNTS) {
            current = new Session();
        }
        long count = current.next++;
        current.unsettled.add(count);
        long sequence = count << 32 | RandomBits.next() >>> 32;
        long floor = current.unsettled.first() << 32;
        return new Key("codeq-session:" + current.id + ":" + sequence + ":" + floor, current, count);
    }

    /**
     * Records that the client will not send a key again. If the outcome is unknown, the key is never settled. Later
     * tasks then use a new session, because the server would have to keep all keys after it.
     */
    synchronized void end(Key key, boolean isKnown) {
        if (isKnown) {
            key.session().unsettled.remove(key.count());
        } else {
            leave(key);
        }
    }

    /** Makes no further keys in the session of this one. */
    synchronized void leave(Key key) {
        if (current == key.session()) {
            current = null;
        }
    }
}

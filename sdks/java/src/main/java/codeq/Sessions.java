package codeq;

import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.TreeSet;

/**
 * Makes the idempotency keys of the tasks for which the program names none. Each key contains a producer session, the
 * task's sequence number and the lowest one that is not settled, so the server can forget the keys below it.
 */
final class Sessions {
    private Session current;

    private static final class Session {
        final String id = newId();
        final TreeSet<Long> unsettled = new TreeSet<>();
        long next = 1;
    }

    /** The idempotency key of one creation. */
    record Key(String text, Session session, long sequence) {}

    private static String newId() {
        var bits = new byte[10];
        new SecureRandom().nextBytes(bits);
        return HexFormat.of().toHexDigits(System.currentTimeMillis(), 12) + HexFormat.of().formatHex(bits);
    }

    /** Returns the key for a creation that is about to be sent. The caller passes it to {@link #end}. */
    synchronized Key begin() {
        if (current == null) {
            current = new Session();
        }
        long sequence = current.next++;
        current.unsettled.add(sequence);
        return new Key("codeq-session:" + current.id + ":" + sequence + ":" + current.unsettled.first(), current, sequence);
    }

    /**
     * Records that the client will not send a key again. If the outcome is unknown, the key is never settled. Later
     * tasks then use a new session, because the server would have to keep all keys after it.
     */
    synchronized void end(Key key, boolean isKnown) {
        if (isKnown) {
            key.session().unsettled.remove(key.sequence());
        } else if (current == key.session()) {
            current = null;
        }
    }
}

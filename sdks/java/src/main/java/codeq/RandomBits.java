package codeq;

import java.security.SecureRandom;
import java.time.Instant;
import java.util.SplittableRandom;
import java.util.UUID;

/** Random values that differ between copies of a process. A copy inherits the generator, so the clocks are mixed in. */
final class RandomBits {
    private static final SecureRandom GENERATOR = new SecureRandom();

    private RandomBits() {}

    static long next() {
        var now = Instant.now();
        long clocks = System.nanoTime() ^ Long.reverse(now.getEpochSecond() * 1_000_000_000 + now.getNano());
        return new SplittableRandom(GENERATOR.nextLong() ^ clocks).nextLong();
    }

    /** Returns an idempotency key. */
    static String key() {
        return new UUID(next(), next()).toString();
    }
}

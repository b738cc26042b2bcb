package codeq;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.function.BooleanSupplier;

/** Waiting in tests. A slow machine makes a test slower; only a timed run fails because something was slow. */
final class Time {
    /** Whether this is a timed run: one on an idle machine. */
    static final boolean IS_TIMED = !System.getenv().getOrDefault("CODEQ_TEST_TIMED", "").isEmpty();

    private Time() {}

    /** Repeats {@code look} with pauses until it returns true. The time limit of the test ends a wait that does not succeed. */
    static void until(BooleanSupplier look) throws InterruptedException {
        while (!look.getAsBoolean()) {
            Thread.sleep(25);
        }
    }

    /** Asserts a condition that holds only on a fast machine. It fails only a timed run. */
    static void assertTimely(boolean condition, String message) {
        assertTrue(condition || !IS_TIMED, message);
    }

    /** Returns a lease or a time limit that a test outlasts: {@code millis} in a timed run, otherwise longer than a stall. */
    static Duration limit(long millis) {
        return Duration.ofMillis(IS_TIMED ? millis : millis + 6_000);
    }
}

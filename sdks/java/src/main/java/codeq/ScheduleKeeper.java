package codeq;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Repeats a declaration of schedules until it or its client is closed; see {@link Schedules#keepDeclared}. */
public final class ScheduleKeeper implements AutoCloseable {
    /** The time until the next declaration if no answer names one. */
    private static final long RENEWAL = Duration.ofSeconds(30).toNanos();
    private static final Duration FIRST_ANSWER = Duration.ofSeconds(3);

    private final Client client;
    private final String owner;
    private final Call declaration;
    private final Thread thread = Worker.daemon(this::keep, "codeq-schedules");
    private final CountDownLatch firstAnswer = new CountDownLatch(1);
    private volatile boolean isClosed;
    private volatile boolean isAccepted;
    private volatile CodeqException failure;

    ScheduleKeeper(Client client, String owner, Call declaration) {
        this.client = client;
        this.owner = owner;
        this.declaration = declaration;
    }

    /** Returns whether a server has accepted the schedules. A newer declaration may be in effect instead. */
    public boolean isAccepted() {
        return isAccepted;
    }

    /** Returns the error of the latest declaration, or null. */
    public CodeqException failure() {
        return failure;
    }

    /** Stops repeating the declaration. The schedules remain. */
    @Override
    public void close() {
        isClosed = true;
        thread.interrupt();
    }

    ScheduleKeeper start() {
        client.keepers.add(this);
        thread.start();
        try {
            firstAnswer.await(FIRST_ANSWER.toMillis(), TimeUnit.MILLISECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        return this;
    }

    private void keep() {
        long pause = 0;
        for (int failures = 0; Client.sleep(pause) && !isClosed; firstAnswer.countDown()) {
            try {
                pause = declare();
                failure = null;
                isAccepted = true;
                failures = 0;
            } catch (CodeqException latest) {
                if (!isClosed && (failure == null || !failure.code().equals(latest.code()))) {
                    var text = "cannot declare the schedules of \"" + owner + "\"; trying again: ";
                    Worker.LOG.log(Level.ERROR, text + latest.getMessage());
                }
                failure = latest;
                pause = latest.isFinal() ? RENEWAL : Client.itemPause(latest, ++failures);
            }
        }
        firstAnswer.countDown();
        client.keepers.remove(this);
    }

    /** Returns the time until the next declaration, in nanoseconds. */
    private long declare() {
        var answer = client.send(declaration.ofWorker(0), Schedules.Declaration.class).value();
        double seconds = answer == null ? 0 : answer.renewAfterSeconds();
        return seconds > 0 ? (long) (seconds * 1e9) : RENEWAL;
    }
}

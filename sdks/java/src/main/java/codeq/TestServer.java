package codeq;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** A real server for tests, with a clock to advance. It needs no token, keeps no data and ends with this process. */
public final class TestServer implements AutoCloseable {
    private static final Duration STOP_TIME = Duration.ofSeconds(30);
    private static final Duration IDLE_WAIT = Duration.ofSeconds(10);

    private final Process process;
    private final String url;
    private final Codeq client;

    private TestServer(Process process, String url) {
        this.process = process;
        this.url = url;
        client = Codeq.builder().endpoints(url).token("").connect();
    }

    /** Starts the program that the variable {@code CODEQ_PROGRAM} names, or else {@code codeq} on the path. */
    public static TestServer start(String... flags) {
        var named = System.getenv("CODEQ_PROGRAM");
        return start(Path.of(named == null || named.isEmpty() ? "codeq" : named), flags);
    }

    /**
     * Starts a program and waits until it is ready.
     *
     * @param flags flags of {@code codeq serve}
     * @throws IllegalStateException if the program is missing or refuses a flag
     */
    public static TestServer start(Path program, String... flags) {
        var command = new ArrayList<>(List.of(program.toString(), "test-server"));
        command.addAll(List.of(flags));
        try {
            var process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
            var url = process.inputReader().readLine();
            if (url != null && url.startsWith("http")) {
                return new TestServer(process, url);
            }
            process.destroyForcibly();
            throw new IllegalStateException("`" + String.join(" ", command)
                    + "` did not start; it needs codeq 0.7 or later and valid flags. See its standard error");
        } catch (IOException failure) {
            throw new IllegalStateException("cannot run " + program + "; install codeq, or set CODEQ_PROGRAM", failure);
        }
    }

    /** Returns the URL of the server. */
    public String url() {
        return url;
    }

    /** Returns a client that is closed with the server. */
    public Codeq client() {
        return client;
    }

    /**
     * Moves the server's clock forward, and waits until all that has become due is applied.
     *
     * <p>The step also ends leases. So this method first waits until the workers in this process have finished their
     * running and ready tasks. After 10 s, it logs a warning and advances nevertheless.
     */
    public void advance(Duration time) {
        advance(time, IDLE_WAIT);
    }

    /** Like {@link #advance(Duration)}, with another limit for its wait. With zero, it neither waits nor warns. */
    public synchronized void advance(Duration time, Duration wait) {
        if (time == null || time.isNegative()) {
            throw CodeqException.invalid("invalid time " + time + ": expected 0 or more");
        } else if (wait == null || wait.isNegative()) {
            throw CodeqException.invalid("invalid wait " + wait + ": expected 0 or more");
        } else if (!wait.isZero() && process.isAlive()) {
            awaitWorkers(wait);
        }
        try {
            process.outputWriter().append("advance " + time.toMillis() + "\n").flush();
            var answer = process.inputReader().readLine();
            if (!"ok".equals(answer)) {
                var reason = answer == null ? "the server has ended" : answer;
                throw new IllegalStateException("cannot advance the clock: " + reason);
            }
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot advance the clock: the server has ended", failure);
        }
    }

    private void awaitWorkers(Duration wait) {
        try {
            LocalWorkers.awaitIdle(client, url, wait);
        } catch (CodeqException failure) {
            Worker.LOG.log(Level.WARNING, "the clock advances although workers may be busy, so a lease can end and its task can run again;"
                    + " pass a longer wait, or zero if that is intended: " + failure.getMessage());
        }
    }

    /** Closes the client with its workers, and stops the server. */
    @Override
    public void close() {
        client.close();
        try {
            process.getOutputStream().close();
            process.onExit().completeOnTimeout(process, STOP_TIME.toSeconds(), TimeUnit.SECONDS).join();
        } catch (IOException ended) {
            // The server has closed its input already.
        }
        process.destroyForcibly();
    }
}

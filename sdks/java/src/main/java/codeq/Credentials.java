package codeq;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Callable;

/** Provides the token for each request. */
final class Credentials {
    /** The time for which the client uses the content of a token file before it reads the file again. */
    private static final long FILE_AGE = Duration.ofSeconds(10).toNanos();

    private final Callable<String> source;
    private final boolean isRenewable;
    /** The last token that the file contained. */
    private String cached = "";
    /** Whether the file must be read, regardless of the age of {@link #cached}. */
    private boolean isStale = true;
    private long cachedAt;

    private Credentials(Callable<String> source, boolean isRenewable) {
        this.source = source;
        this.isRenewable = isRenewable;
    }

    private Credentials(Path file) {
        source = () -> read(file);
        isRenewable = true;
    }

    static Credentials fixed(String token) {
        return new Credentials(() -> token, false);
    }

    static Credentials from(Callable<String> source) {
        return new Credentials(source, true);
    }

    static Credentials from(Path file) {
        return new Credentials(file);
    }

    static Credentials fromEnvironment() {
        var token = System.getenv("CODEQ_TOKEN");
        var file = System.getenv("CODEQ_TOKEN_FILE");
        return (token == null || token.isEmpty()) && file != null && !file.isEmpty() ? from(Path.of(file)) : fixed(token);
    }

    /** Refuses a fixed token that cannot be sent. */
    void check() {
        if (!isRenewable) {
            token();
        }
    }

    /** Returns the token, or an empty text if there is none. */
    String token() {
        String token;
        try {
            token = source.call();
        } catch (Exception failure) {
            if (failure instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            throw new CodeqException(CodeqException.UNAVAILABLE, "cannot get a token: " + failure, true, failure).local();
        }
        token = token == null ? "" : token.strip();
        if (token.chars().anyMatch(letter -> letter <= ' ' || letter > '~')) {
            throw CodeqException.invalid("the token contains a space, a control character or a letter outside ASCII").local();
        }
        return token;
    }

    /** Records that the server has refused the token. Returns whether a later request may have another one. */
    synchronized boolean refused() {
        isStale = true;
        return isRenewable;
    }

    private synchronized String read(Path file) throws IOException {
        if (isStale || System.nanoTime() - cachedAt > FILE_AGE) {
            var text = Files.readString(file).replace("\ufeff", "");
            // A program that rewrites the file leaves it empty for a moment.
            isStale = text.isBlank();
            if (!isStale) {
                cached = text;
                cachedAt = System.nanoTime();
            }
        }
        return cached;
    }
}

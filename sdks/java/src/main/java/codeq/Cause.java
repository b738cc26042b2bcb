package codeq;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;

/** The class and the stack trace of the exception that ended an attempt. Each can be null. */
record Cause(String type, String stack) {
    static final Cause NONE = new Cause(null, null);

    private static final int TYPE_BYTES = 256;
    private static final int STACK_BYTES = 32 << 10;
    /** The bytes that remain at each end of a long stack. The rest is room for the line between them. */
    private static final int KEPT_BYTES = STACK_BYTES / 2 - 32;

    /** Describes an exception. A {@link JobException} only chooses the outcome, so its cause counts. */
    static Cause of(Throwable thrown) {
        var failure = thrown instanceof JobException ? thrown.getCause() : thrown;
        if (failure == null) {
            return NONE;
        }
        var name = failure.getClass().getName().getBytes(StandardCharsets.UTF_8);
        return new Cause(new String(name, 0, Utf8.letterAt(name, TYPE_BYTES), StandardCharsets.UTF_8), stackOf(failure));
    }

    /** Returns only the stack of an exception that the worker has made to show where a handler is. */
    static Cause at(Throwable place) {
        return new Cause(null, stackOf(place));
    }

    private static String stackOf(Throwable failure) {
        var text = new StringWriter();
        try {
            failure.printStackTrace(new PrintWriter(text));
        } catch (RuntimeException | Error broken) {
            text.append("the rest of the stack cannot be printed: ").append(broken.getClass().getName());
        }
        // The conversion replaces half surrogate pairs, which JSON does not have.
        var bytes = text.toString().getBytes(StandardCharsets.UTF_8);
        if (bytes.length <= STACK_BYTES) {
            return new String(bytes, StandardCharsets.UTF_8);
        }
        int from = Utf8.letterAt(bytes, KEPT_BYTES);
        int to = Utf8.letterAt(bytes, bytes.length - KEPT_BYTES);
        return new String(bytes, 0, from, StandardCharsets.UTF_8) + Utf8.gapLine(to - from)
                + new String(bytes, to, bytes.length - to, StandardCharsets.UTF_8);
    }
}

package codeq;

import java.nio.charset.StandardCharsets;
import java.time.Instant;

/** The log of one claim of a {@link MemoryTask}. It keeps all the text that the worker has sent. */
final class MemoryLog {
    private final int attempt;
    private final String instance;
    private final Instant startedAt = Instant.now();
    private final StringBuilder text = new StringBuilder();
    private long omittedBytes;
    /** The offset after the last text. */
    private long end;

    MemoryLog(int attempt, String instance) {
        this.attempt = attempt;
        this.instance = instance;
    }

    boolean isEmpty() {
        return end == 0;
    }

    void add(String part, long offset) {
        if (offset > end) {
            text.append(Utf8.gapLine(offset - end));
            omittedBytes += offset - end;
            end = offset;
        }
        var bytes = part.getBytes(StandardCharsets.UTF_8);
        int known = (int) Math.min(end - offset, bytes.length);
        text.append(new String(bytes, known, bytes.length - known, StandardCharsets.UTF_8));
        end += bytes.length - known;
    }

    Task.Log answer() {
        return new Task.Log(attempt, instance, startedAt, text.toString(), omittedBytes);
    }
}

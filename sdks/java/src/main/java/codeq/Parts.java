package codeq;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BiFunction;
import java.util.stream.Stream;

/** Adds a list of tasks to a batch in as many requests as it needs. The same list always has the same parts. */
final class Parts {
    private static final int TASKS = 10_000;
    /** Leaves room for the other fields of the request. */
    private static final int BYTES = Call.BYTES - (4 << 10);
    /** Leaves room for the number of the part in the server's limit of 128 bytes. */
    private static final int KEY_BYTES = 120;

    private final String key;
    private final BiFunction<String, List<Json.Raw>, Batches.Batch> request;
    private final List<Json.Raw> part = new ArrayList<>();
    private int bytes;
    private int sentParts;
    private int sentTasks;
    private Batches.Batch last;

    private Parts(String key, BiFunction<String, List<Json.Raw>, Batches.Batch> request) {
        this.key = key;
        this.request = request;
    }

    /**
     * Passes each part to {@code request}, with a key that consists of {@code key} and the number of the part. Returns
     * the last answer, or null if there are no tasks.
     */
    static Batches.Batch send(String key, Stream<Json.Raw> tasks, BiFunction<String, List<Json.Raw>, Batches.Batch> request) {
        if (bytes(key) > KEY_BYTES) {
            throw CodeqException.invalid("the key has " + bytes(key) + " bytes, the limit is " + KEY_BYTES);
        }
        var parts = new Parts(key, request);
        try {
            tasks.sequential().forEachOrdered(parts::add);
            parts.flush();
        } catch (CodeqException failure) {
            throw parts.sentTasks == 0 ? failure : failure.after("the first " + parts.sentTasks + " tasks were added; then: ");
        }
        return parts.last;
    }

    /** Returns whether the tasks form one part, in whatever order they are. */
    static boolean isSingle(List<Json.Raw> tasks) {
        return tasks.size() <= TASKS && tasks.stream().mapToLong(Parts::bytes).sum() <= BYTES;
    }

    private void add(Json.Raw task) {
        int length = bytes(task);
        if (part.size() == TASKS || bytes + length > BYTES) {
            flush();
        }
        part.add(task);
        bytes += length;
    }

    private void flush() {
        if (!part.isEmpty()) {
            last = request.apply(key + "/" + sentParts, part);
            sentParts++;
            sentTasks += part.size();
            part.clear();
            bytes = 0;
        }
    }

    private static int bytes(Json.Raw task) {
        return bytes(task.text()) + ",".length();
    }

    private static int bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8).length;
    }
}

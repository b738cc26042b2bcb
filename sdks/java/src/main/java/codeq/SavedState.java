package codeq;

import java.lang.reflect.Type;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;

/** The saved state of a task during one attempt, and the steps of that attempt. */
final class SavedState {
    /** The server's limit for the names and values together. */
    static final int BYTES = 64 << 10;

    private final Job job;
    private final Task task;
    private final Map<String, Json.Raw> values;
    /** The names of the steps that run or have finished. */
    private final Set<String> steps = new HashSet<>();

    SavedState(Job job) {
        this.job = job;
        task = job.task();
        values = new HashMap<>(task.savedState());
    }

    <T> Optional<T> get(String name, Type type) {
        return Optional.ofNullable(parse(name, find(name), type));
    }

    void save(String name, Object value) {
        store(name, write(name, value));
    }

    <T> T step(String name, Type type, Callable<? extends T> body) throws Exception {
        begin(name);
        try {
            var saved = find(name);
            return saved != null ? parse(name, saved, type) : run(name, type, body);
        } catch (Exception | Error failure) {
            forget(name);
            throw failure;
        }
    }

    private <T> T run(String name, Type type, Callable<? extends T> body) throws Exception {
        var text = write(name, body.call());
        T value;
        try {
            value = parse(name, text, type);
        } catch (CodeqException mismatch) {
            throw permanent(mismatch);
        }
        store(name, text);
        return value;
    }

    private synchronized void begin(String name) {
        if (!steps.add(name)) {
            throw permanent(CodeqException.invalid("the attempt has two steps with the name \"" + name + "\"; give each step its own name"));
        }
    }

    private synchronized void forget(String name) {
        steps.remove(name);
    }

    private synchronized Json.Raw find(String name) {
        return values.get(name);
    }

    private <T> T parse(String name, Json.Raw text, Type type) {
        return task.values().read(text, type, "saved value \"" + name + "\"");
    }

    private Json.Raw write(String name, Object value) {
        if (name == null) {
            throw CodeqException.invalid("the name of the saved value is null");
        }
        Json.Raw text;
        try {
            text = task.codeq.written(value);
        } catch (CodeqException unwritable) {
            throw permanent(unwritable);
        }
        if (text.text().length() > BYTES) {
            // Servers refuse a very large request before they read it, with another code.
            var size = "the value of \"" + name + "\" has " + text.text().length() + " characters, the limit is " + BYTES + " bytes";
            throw permanent(new CodeqException(CodeqException.STATE_TOO_LARGE, size, true, null));
        }
        return text;
    }

    private void store(String name, Json.Raw text) {
        var body = Map.of("leaseToken", task.data.leaseToken(), "state", Map.of(name, text));
        try {
            sendUninterruptibly(Call.post(Call.task(task.id(), "/save"), body));
        } catch (CodeqException failure) {
            throw failure.code().equals(CodeqException.STATE_TOO_LARGE) ? permanent(failure) : failure;
        }
        synchronized (this) {
            values.put(name, text);
        }
    }

    /**
     * Sends a call despite the one interruption with which a worker stops a handler, and leaves the thread interrupted.
     */
    private void sendUninterruptibly(Call call) {
        try {
            Capacity.send(job, call, Json.Raw.class);
        } catch (CodeqException failure) {
            if (!Thread.interrupted()) {
                throw failure;
            }
            try {
                Capacity.send(job, call, Json.Raw.class);
            } finally {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** Returns an exception that fails the task without a retry. */
    private static JobException permanent(CodeqException cause) {
        return JobException.fail(cause.getMessage(), cause);
    }
}

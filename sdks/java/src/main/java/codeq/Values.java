package codeq;

import java.lang.reflect.Type;
import java.util.Map;
import java.util.Set;

/** Parses the payload, the result and the saved values of a task with the client's converter. */
record Values(Codeq codeq, String taskId) {
    /** A result that is not a JSON object. */
    private record Wrapped(Json.Raw value) {}

    <T> T payload(Json.Raw text, Type type) {
        return read(text, type, "payload");
    }

    <T> T result(Json.Raw text, Type type) {
        if (text == null) {
            return null;
        }
        try {
            return read(text, type, "result");
        } catch (CodeqException mismatch) {
            if (members(text).equals(Set.of("value"))) {
                return unwrap(text, type);
            } else if (isEmpty(text)) {
                return null;
            }
            throw mismatch;
        }
    }

    Object value(Json.Raw text) {
        if (text == null || isEmpty(text)) {
            return null;
        }
        return members(text).equals(Set.of("value")) ? unwrap(text, Object.class) : read(text, Object.class, "result");
    }

    private static boolean isEmpty(Json.Raw text) {
        return text.text().replaceAll("\\s", "").equals("{}");
    }

    private static Set<?> members(Json.Raw text) {
        return StandardJson.INSTANCE.read(text.text(), Object.class) instanceof Map<?, ?> object ? object.keySet() : Set.of();
    }

    private <T> T unwrap(Json.Raw text, Type type) {
        return read(StandardJson.INSTANCE.read(text.text(), Wrapped.class).value(), type, "result");
    }

    <T> T read(Json.Raw text, Type type, String what) {
        if (text == null) {
            return null;
        }
        try {
            return codeq.read(text, type);
        } catch (Exception failure) {
            var name = type instanceof Class<?> plain ? plain.getSimpleName() : type.getTypeName();
            var message = "the " + what + " of task " + taskId + " does not match " + name + ": " + failure.getMessage();
            throw new CodeqException(CodeqException.INVALID_ARGUMENT, message, true, failure);
        }
    }
}

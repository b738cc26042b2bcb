package codeq;

import java.lang.reflect.Array;
import java.net.URI;
import java.time.ZoneId;
import java.time.temporal.TemporalAccessor;
import java.time.temporal.TemporalAmount;
import java.util.HexFormat;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;

/** Writes Java values as JSON text. Throws {@link IllegalArgumentException} for a value that has no JSON form. */
final class JsonWriter {
    private static final int DEPTH_MAX = 500;

    private final StringBuilder text = new StringBuilder();
    private int depth;

    @Override
    public String toString() {
        return text.toString();
    }

    void write(Object value) {
        // The common types come first, because a test for an interface that fails is slow.
        if (value == null || value instanceof Boolean || value instanceof Integer || value instanceof Long) {
            text.append(value);
        } else if (value instanceof String plain) {
            string(plain);
        } else if (value instanceof Json.Raw raw) {
            raw(raw.text());
        } else if (value instanceof CharSequence || value instanceof Character || value instanceof TemporalAccessor
                || value instanceof TemporalAmount || value instanceof UUID || value instanceof URI || value instanceof ZoneId) {
            string(value.toString());
        } else if (value instanceof Enum<?> constant) {
            string(constant.name());
        } else if (value instanceof Number) {
            number((Number) value);
        } else if (value instanceof Optional<?> optional) {
            write(optional.orElse(null));
        } else {
            nested(value);
        }
    }

    private void nested(Object value) {
        if (++depth > DEPTH_MAX) {
            throw new IllegalArgumentException("the value is nested more than " + DEPTH_MAX + " levels deep, or contains itself");
        }
        if (value instanceof Map<?, ?> map) {
            char before = '{';
            for (var entry : map.entrySet()) {
                member(before, String.valueOf(entry.getKey()), entry.getValue());
                before = ',';
            }
            text.append(before == '{' ? "{}" : "}");
        } else if (value instanceof Iterable<?> items) {
            char before = '[';
            for (var item : items) {
                text.append(before);
                write(item);
                before = ',';
            }
            text.append(before == '[' ? "[]" : "]");
        } else if (value.getClass().isArray()) {
            text.append('[');
            for (int place = 0; place < Array.getLength(value); place++) {
                if (place > 0) {
                    text.append(',');
                }
                write(Array.get(value, place));
            }
            text.append(']');
        } else if (value instanceof Record) {
            record((Record) value);
        } else {
            throw new IllegalArgumentException(JsonReader.unsupported(value.getClass()));
        }
        depth--;
    }

    private void record(Record value) {
        char before = '{';
        for (var component : RecordShape.of(value.getClass()).components()) {
            member(before, component.name(), component.get(value));
            before = ',';
        }
        text.append(before == '{' ? "{}" : "}");
    }

    private void member(char before, String name, Object value) {
        text.append(before);
        string(name);
        text.append(':');
        write(value);
    }

    private void number(Number value) {
        double wide = value.doubleValue();
        if ((value instanceof Double || value instanceof Float) && !Double.isFinite(wide)) {
            throw new IllegalArgumentException("JSON has no number " + value);
        }
        text.append(value);
    }

    private void raw(String json) {
        if (json == null) {
            text.append("null");
            return;
        }
        var reader = new JsonReader(json);
        reader.skip();
        reader.end();
        text.append(json);
    }

    private void string(String value) {
        text.append('"');
        int start = 0;
        for (int place = 0; place < value.length(); place++) {
            char letter = value.charAt(place);
            if (letter == '"' || letter == '\\') {
                text.append(value, start, place).append('\\');
                start = place;
            } else if (letter < ' ') {
                text.append(value, start, place).append("\\u").append(HexFormat.of().toHexDigits(letter));
                start = place + 1;
            } else if (Character.isSurrogate(letter)) {
                if (place + 1 == value.length() || !Character.isSurrogatePair(letter, value.charAt(place + 1))) {
                    throw new IllegalArgumentException("the text contains half of a surrogate pair at index " + place);
                }
                place++;
            }
        }
        text.append(value.substring(start)).append('"');
    }
}

package codeq;

import java.lang.reflect.Type;

/** The converter for users who bring no JSON library. The SDK also uses it for its own requests. */
final class StandardJson implements Json {
    static final StandardJson INSTANCE = new StandardJson();

    private StandardJson() {}

    @Override
    public String write(Object value) {
        var writer = new JsonWriter();
        writer.write(value);
        return writer.toString();
    }

    @Override
    public <T> T read(String text, Class<T> type) {
        @SuppressWarnings("unchecked") // The reader returns a value of the type, or its wrapper class for a primitive type.
        var typed = (T) readGeneric(text, type);
        return typed;
    }

    @Override
    public Object readGeneric(String text, Type type) {
        var reader = new JsonReader(text);
        var value = reader.read(type);
        reader.end();
        return value;
    }
}

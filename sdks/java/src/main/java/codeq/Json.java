package codeq;

import java.lang.reflect.Type;

/**
 * Converts payloads and results to JSON and back.
 *
 * <p>The standard converter supports records, maps, lists, arrays, strings, numbers, booleans, enums, {@link java.util.Optional},
 * {@link java.util.UUID}, {@link java.net.URI} and the types of {@code java.time}. To use another library, for example Jackson, pass its
 * methods to {@link Codeq.Builder#json}:
 *
 * <pre>{@code
 * var codeq = Codeq.builder().json(Json.of(mapper::writeValueAsString, mapper::readValue)).connect();
 * }</pre>
 *
 * <p>Implementations must be safe for concurrent use.
 */
public interface Json {
    /**
     * Writes a value as JSON.
     *
     * @throws Exception if that is not possible
     */
    String write(Object value) throws Exception;

    /**
     * Parses JSON into a value of a type.
     *
     * @throws Exception if the text does not match the type
     */
    <T> T read(String text, Class<T> type) throws Exception;

    /**
     * Parses JSON into a value of a type that can be generic; see {@link JsonType}.
     *
     * @throws Exception if the text does not match the type, or the converter supports only classes
     */
    default Object readGeneric(String text, Type type) throws Exception {
        if (type instanceof Class<?> plain) {
            return read(text, plain);
        }
        throw new UnsupportedOperationException("the JSON converter supports no generic types; create it with Json.ofGeneric");
    }

    /** Writes a value as JSON. */
    @FunctionalInterface
    interface Writer {
        /** Implements {@link Json#write}. */
        String write(Object value) throws Exception;
    }

    /** Parses JSON. */
    @FunctionalInterface
    interface Reader {
        /** Implements {@link Json#read}. */
        <T> T read(String text, Class<T> type) throws Exception;
    }

    /** Returns a converter that consists of the methods of another library. */
    static Json of(Writer writer, Reader reader) {
        return new Json() {
            @Override
            public String write(Object value) throws Exception {
                return writer.write(value);
            }

            @Override
            public <T> T read(String text, Class<T> type) throws Exception {
                return reader.read(text, type);
            }
        };
    }

    /** Parses JSON into any type. */
    @FunctionalInterface
    interface GenericReader {
        /** Implements {@link Json#readGeneric}. */
        Object read(String text, Type type) throws Exception;
    }

    /**
     * Like {@link #of}, for a reader that supports generic types: {@code (text, type) -> mapper.readValue(text,
     * mapper.constructType(type))}.
     */
    static Json ofGeneric(Writer writer, GenericReader reader) {
        return new Json() {
            @Override
            public String write(Object value) throws Exception {
                return writer.write(value);
            }

            @Override
            @SuppressWarnings("unchecked") // The reader returns a value of the type, or its wrapper class for a primitive type.
            public <T> T read(String text, Class<T> type) throws Exception {
                return (T) reader.read(text, type);
            }

            @Override
            public Object readGeneric(String text, Type type) throws Exception {
                return reader.read(text, type);
            }
        };
    }

    /** Returns the standard converter. */
    static Json standard() {
        return StandardJson.INSTANCE;
    }

    /**
     * JSON text that the standard converter reads and writes without changes. Use it as the type of a payload or of a record component.
     *
     * @param text a JSON value
     */
    record Raw(String text) {
        /** Returns the JSON text. */
        @Override
        public String toString() {
            return text;
        }
    }
}

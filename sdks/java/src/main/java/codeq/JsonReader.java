package codeq;

import java.lang.reflect.Array;
import java.lang.reflect.GenericArrayType;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.lang.reflect.WildcardType;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.MonthDay;
import java.time.OffsetDateTime;
import java.time.OffsetTime;
import java.time.Period;
import java.time.Year;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Parses JSON text into Java values. Throws {@link IllegalArgumentException} if the text is not JSON or does not match the type.
 *
 * <p>Members that a record does not have are ignored, and components without a member are null, 0 or false.
 */
final class JsonReader {
    private static final int DEPTH_MAX = 500;
    private static final Map<Class<?>, Function<String, Object>> NUMBERS = new HashMap<>();
    private static final Map<Class<?>, Function<String, Object>> TEXTS = new HashMap<>();

    static {
        NUMBERS.put(int.class, text -> new BigDecimal(text).intValueExact());
        NUMBERS.put(long.class, text -> new BigDecimal(text).longValueExact());
        NUMBERS.put(short.class, text -> new BigDecimal(text).shortValueExact());
        NUMBERS.put(byte.class, text -> new BigDecimal(text).byteValueExact());
        NUMBERS.put(double.class, Double::valueOf);
        NUMBERS.put(float.class, Float::valueOf);
        NUMBERS.put(Integer.class, NUMBERS.get(int.class));
        NUMBERS.put(Long.class, NUMBERS.get(long.class));
        NUMBERS.put(Short.class, NUMBERS.get(short.class));
        NUMBERS.put(Byte.class, NUMBERS.get(byte.class));
        NUMBERS.put(Double.class, Double::valueOf);
        NUMBERS.put(Float.class, Float::valueOf);
        NUMBERS.put(BigDecimal.class, BigDecimal::new);
        NUMBERS.put(BigInteger.class, text -> new BigDecimal(text).toBigIntegerExact());
        NUMBERS.put(Number.class, JsonReader::natural);
        TEXTS.put(String.class, text -> text);
        TEXTS.put(CharSequence.class, text -> text);
        TEXTS.put(UUID.class, UUID::fromString);
        TEXTS.put(URI.class, URI::create);
        TEXTS.put(Instant.class, text -> OffsetDateTime.parse(text).toInstant());
        TEXTS.put(Duration.class, Duration::parse);
        TEXTS.put(LocalDate.class, LocalDate::parse);
        TEXTS.put(LocalTime.class, LocalTime::parse);
        TEXTS.put(LocalDateTime.class, LocalDateTime::parse);
        TEXTS.put(OffsetDateTime.class, OffsetDateTime::parse);
        TEXTS.put(ZonedDateTime.class, ZonedDateTime::parse);
        TEXTS.put(OffsetTime.class, OffsetTime::parse);
        TEXTS.put(YearMonth.class, YearMonth::parse);
        TEXTS.put(MonthDay.class, MonthDay::parse);
        TEXTS.put(Period.class, Period::parse);
        TEXTS.put(ZoneId.class, ZoneId::of);
        TEXTS.put(ZoneOffset.class, ZoneOffset::of);
        TEXTS.put(Year.class, text -> Year.of(Integer.parseInt(text)));
        TEXTS.put(char.class, JsonReader::letter);
        TEXTS.put(Character.class, JsonReader::letter);
    }

    private final String text;
    private int place;
    private int depth;
    /** The type arguments of the generic record that is being parsed. */
    private Map<Type, Bound> bindings = Map.of();

    /** A type argument, with the bindings of the place that names it. */
    private record Bound(Type type, Map<Type, Bound> bindings) {}

    JsonReader(String text) {
        this.text = text;
    }

    static String unsupported(Class<?> type) {
        return "the standard JSON converter does not support " + type.getName()
                + ": use a record, a map or a list, or pass another converter to Codeq.builder().json(…)";
    }

    /** Expects the end of the text. */
    void end() {
        if (next() != 0) {
            throw wrong("the end of the text");
        }
    }

    /** Parses the next value into a type. */
    Object read(Type type) {
        if (type instanceof ParameterizedType generic) {
            return read((Class<?>) generic.getRawType(), generic.getActualTypeArguments());
        } else if (type instanceof WildcardType wildcard) {
            return read(wildcard.getUpperBounds()[0]);
        } else if (type instanceof TypeVariable<?> variable) {
            var bound = bindings.get(variable);
            return bound == null ? read(variable.getBounds()[0]) : within(bound.bindings(), () -> read(bound.type()));
        } else if (type instanceof GenericArrayType array && array.getGenericComponentType() instanceof ParameterizedType item) {
            var items = array(item);
            return items == null ? null : toArray(items, (Class<?>) item.getRawType());
        } else if (!(type instanceof Class<?>)) {
            throw new IllegalArgumentException("the standard JSON converter does not support the type " + type);
        }
        return read((Class<?>) type, new Type[0]);
    }

    private Object read(Class<?> type, Type[] arguments) {
        char first = next();
        if (type == Json.Raw.class) {
            int start = place;
            skip();
            return new Json.Raw(text.substring(start, place));
        } else if (type == Optional.class) {
            return Optional.ofNullable(read(argument(arguments, 0)));
        } else if (first == 'n') {
            word("null");
            return RecordShape.defaultOf(type);
        } else if (type == Object.class) {
            return any(first);
        } else if (type == boolean.class || type == Boolean.class) {
            if (first != 't' && first != 'f') {
                throw wrong("true or false");
            }
            word(first == 't' ? "true" : "false");
            return first == 't';
        } else if (NUMBERS.containsKey(type)) {
            return convert(number(), type, NUMBERS.get(type));
        } else if (TEXTS.containsKey(type)) {
            return convert(string(), type, TEXTS.get(type));
        } else if (type.isEnum()) {
            return convert(string(), type, name -> constant(type, name));
        } else if (type.isRecord()) {
            return arguments.length == 0 && bindings.isEmpty() ? record(type) : within(bind(type, arguments), () -> record(type));
        } else if (type.isAssignableFrom(LinkedHashMap.class)) {
            return map(argument(arguments, 0), argument(arguments, 1));
        } else if (type == List.class || type == Collection.class || type == Iterable.class || type == ArrayList.class) {
            return array(argument(arguments, 0));
        } else if (type == Set.class) {
            return new LinkedHashSet<>(array(argument(arguments, 0)));
        } else if (type == byte[].class && first == '"') {
            return convert(string(), type, Base64.getDecoder()::decode);
        } else if (type.isArray()) {
            return toArray(array(type.getComponentType()), type.getComponentType());
        }
        throw new IllegalArgumentException(unsupported(type));
    }

    private Map<Type, Bound> bind(Class<?> type, Type[] arguments) {
        var inner = new HashMap<Type, Bound>();
        for (int number = 0; number < arguments.length; number++) {
            inner.put(type.getTypeParameters()[number], new Bound(arguments[number], bindings));
        }
        return inner;
    }

    private Object within(Map<Type, Bound> inner, Supplier<Object> parse) {
        var outer = bindings;
        bindings = inner;
        var value = parse.get();
        bindings = outer;
        return value;
    }

    private Object any(char first) {
        return switch (first) {
            case '{' -> map(String.class, Object.class);
            case '[' -> array(Object.class);
            case '"' -> string();
            case 't', 'f' -> read(boolean.class);
            default -> natural(number());
        };
    }

    private Object record(Class<?> type) {
        var shape = RecordShape.of(type);
        var components = shape.components();
        var values = shape.defaults().clone();
        members(name -> {
            var number = shape.places().get(name);
            if (number == null) {
                skip();
                return;
            }
            try {
                values[number] = read(components.get(number).type());
            } catch (Mismatch mismatch) {
                throw mismatch.in(name);
            }
        });
        return shape.create(values);
    }

    private Map<Object, Object> map(Type keyType, Type valueType) {
        var map = new LinkedHashMap<>();
        members(name -> map.put(key(name, keyType), read(valueType)));
        return map;
    }

    private Object key(String name, Type type) {
        if (type == Object.class || !(type instanceof Class<?> known)) {
            return name;
        }
        var parse = NUMBERS.getOrDefault(known, TEXTS.get(known));
        if (parse == null && !known.isEnum()) {
            throw new IllegalArgumentException("unsupported type of a map's keys: " + known.getName());
        }
        return convert(name, known, parse == null ? text -> constant(known, text) : parse);
    }

    /** Parses an object. {@code member} receives each name and parses the value. */
    private void members(Consumer<String> member) {
        for (boolean hasMore = open('{', '}'); hasMore; hasMore = another('}')) {
            expectName();
            var name = string();
            colon();
            member.accept(name);
        }
    }

    private void expectName() {
        if (next() != '"') {
            throw wrong("the name of a member");
        }
    }

    private void colon() {
        if (next() != ':') {
            throw wrong("':'");
        }
        place++;
    }

    private List<Object> array(Type type) {
        if (next() == 'n') {
            word("null");
            return null;
        }
        var items = new ArrayList<>();
        for (boolean hasMore = open('[', ']'); hasMore; hasMore = another(']')) {
            items.add(read(type));
        }
        return items;
    }

    /** Checks and skips the next value. It allocates nothing, because each payload passes here. */
    void skip() {
        switch (next()) {
            case '{' -> {
                for (boolean hasMore = open('{', '}'); hasMore; hasMore = another('}')) {
                    expectName();
                    skipString();
                    colon();
                    skip();
                }
            }
            case '[' -> {
                for (boolean hasMore = open('[', ']'); hasMore; hasMore = another(']')) {
                    skip();
                }
            }
            case '"' -> skipString();
            case 't' -> word("true");
            case 'f' -> word("false");
            case 'n' -> word("null");
            default -> skipNumber();
        }
    }

    /** Enters an object or an array. Returns whether it has an item, and leaves it otherwise. */
    private boolean open(char bracket, char end) {
        if (next() != bracket) {
            throw wrong(bracket == '{' ? "an object" : "an array");
        }
        if (++depth > DEPTH_MAX) {
            throw new IllegalArgumentException("the JSON text is nested more than " + DEPTH_MAX + " levels deep");
        }
        place++;
        return next() != end || another(end);
    }

    /** Returns whether an object or an array has another item, and leaves it otherwise. */
    private boolean another(char end) {
        char found = next();
        if (found == end) {
            depth--;
        } else if (found != ',') {
            throw wrong("',' or '" + end + "'");
        }
        place++;
        return found == ',';
    }

    /** Skips white space and returns the next character, or 0 at the end of the text. */
    private char next() {
        while (place < text.length()) {
            char letter = text.charAt(place);
            if (letter != ' ' && letter != '\n' && letter != '\r' && letter != '\t') {
                return letter;
            }
            place++;
        }
        return 0;
    }

    private void word(String word) {
        if (!text.startsWith(word, place)) {
            throw wrong("a value");
        }
        place += word.length();
    }

    private String number() {
        int start = place;
        skipNumber();
        return text.substring(start, place);
    }

    private void skipNumber() {
        if (letterIs('-')) {
            place++;
        }
        int first = place;
        digits();
        if (text.charAt(first) == '0' && place > first + 1) {
            place = first + 1;
            throw wrong("no digit after 0");
        }
        if (letterIs('.')) {
            place++;
            digits();
        }
        if (letterIs('e') || letterIs('E')) {
            place++;
            if (letterIs('+') || letterIs('-')) {
                place++;
            }
            digits();
        }
    }

    private boolean letterIs(char letter) {
        return place < text.length() && text.charAt(place) == letter;
    }

    private void digits() {
        int start = place;
        while (place < text.length() && text.charAt(place) >= '0' && text.charAt(place) <= '9') {
            place++;
        }
        if (place == start) {
            throw wrong("a number");
        }
    }

    private String string() {
        if (!letterIs('"')) {
            throw wrong("a string");
        }
        int start = ++place;
        StringBuilder unescaped = null;
        while (findEscape()) {
            unescaped = unescaped == null ? new StringBuilder() : unescaped;
            unescaped.append(text, start, place++).append(escaped());
            start = ++place;
        }
        var rest = text.substring(start, place++);
        return unescaped == null ? rest : unescaped.append(rest).toString();
    }

    private void skipString() {
        for (place++; findEscape(); place++) {
            place++;
            escaped();
        }
        place++;
    }

    /** Moves to the next backslash of a string, or to its closing quote. Returns whether it has found a backslash. */
    private boolean findEscape() {
        for (int at = place; at < text.length(); at++) {
            char letter = text.charAt(at);
            if (letter == '"' || letter == '\\' || letter < ' ') {
                place = at;
                if (letter < ' ') {
                    throw wrong("an escaped control character");
                }
                return letter == '\\';
            }
        }
        place = text.length();
        throw wrong("the end of the string");
    }

    /** Returns the character of an escape sequence, and moves to the last letter of the sequence. */
    private char escaped() {
        char letter = place < text.length() ? text.charAt(place) : 0;
        switch (letter) {
            case '"', '\\', '/':
                return letter;
            case 'b':
                return '\b';
            case 'f':
                return '\f';
            case 'n':
                return '\n';
            case 'r':
                return '\r';
            case 't':
                return '\t';
            case 'u':
                int code = 0;
                for (int digit = 1; digit <= 4; digit++) {
                    int value = place + digit < text.length() ? Character.digit(text.charAt(place + digit), 16) : -1;
                    if (value < 0) {
                        throw wrong("four hexadecimal digits");
                    }
                    code = code * 16 + value;
                }
                place += 4;
                return (char) code;
            default:
                throw wrong("an escape sequence");
        }
    }

    private Mismatch wrong(String expected) {
        var found = place >= text.length() ? "the end" : "'" + text.substring(place, Math.min(place + 20, text.length())) + "'";
        return new Mismatch("expected " + expected + " at index " + place + ", found " + found);
    }

    private static Object convert(String text, Class<?> type, Function<String, Object> parse) {
        try {
            return parse.apply(text);
        } catch (IllegalArgumentException | ArithmeticException | java.time.DateTimeException mismatch) {
            var shown = text.length() > 50 ? text.substring(0, 50) + "…" : text;
            throw new Mismatch("'" + shown + "' is not a valid " + type.getSimpleName());
        }
    }

    private static Object natural(String number) {
        if (number.indexOf('.') < 0 && number.indexOf('e') < 0 && number.indexOf('E') < 0) {
            var whole = new BigInteger(number);
            return whole.bitLength() < Long.SIZE ? (Object) whole.longValue() : whole;
        }
        return Double.valueOf(number);
    }

    private static Object letter(String text) {
        if (text.length() != 1) {
            throw new IllegalArgumentException();
        }
        return text.charAt(0);
    }

    private static Object constant(Class<?> type, String name) {
        for (var constant : type.getEnumConstants()) {
            if (((Enum<?>) constant).name().equals(name)) {
                return constant;
            }
        }
        for (var field : type.getFields()) {
            if (field.isAnnotationPresent(WireDefault.class)) {
                return constant(type, field.getName());
            }
        }
        throw new IllegalArgumentException();
    }

    private static Object toArray(List<Object> items, Class<?> type) {
        var array = Array.newInstance(type, items.size());
        for (int number = 0; number < items.size(); number++) {
            Array.set(array, number, items.get(number));
        }
        return array;
    }

    private static Type argument(Type[] arguments, int number) {
        return arguments.length > number ? arguments[number] : Object.class;
    }

    /** Text that does not match the expected type. */
    private static final class Mismatch extends IllegalArgumentException {
        private static final long serialVersionUID = 1;

        Mismatch(String message) {
            super(message);
        }

        Mismatch in(String member) {
            return new Mismatch(member + (getMessage().matches("[\\w.]+: .*") ? "." : ": ") + getMessage());
        }
    }
}

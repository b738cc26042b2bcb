package codeq;

import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * Derives the key of a request from its content.
 *
 * <p>Stored batches have recorded this key, so it must not change. It ignores the
 * order of the members in a payload, which for {@link Map#of} differs between processes.
 */
final class ContentKey {
    private static final JsonType<Map<String, Json.Raw>> MEMBERS = new JsonType<>() {};

    private ContentKey() {}

    static String ofList(Stream<Json.Raw> values) {
        return digest(values.map(ContentKey::canonical));
    }

    /** Returns the same key for each order of the values. */
    static String ofAnyOrder(Stream<Json.Raw> values) {
        return digest(values.map(ContentKey::canonical).sorted());
    }

    /** Returns a digest that also ignores the notation of texts and numbers, as the server does for a child. */
    static String ofTask(Json.Raw task) {
        return digest(Stream.of(StandardJson.INSTANCE.write(sorted(task, ContentKey::plain)))).substring(0, 24);
    }

    private static Object plain(Json.Raw value) {
        return switch (value.text().charAt(0)) {
            case '"' -> StandardJson.INSTANCE.read(value.text(), String.class);
            case 't', 'f', 'n' -> value;
            default -> new Json.Raw(new BigDecimal(value.text()).stripTrailingZeros().toString());
        };
    }

    private static String digest(Stream<String> texts) {
        try {
            var digest = MessageDigest.getInstance("SHA-256");
            texts.forEachOrdered(text -> digest.update(text.getBytes(StandardCharsets.UTF_8)));
            return HexFormat.of().formatHex(digest.digest());
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException(impossible);
        }
    }

    private static String canonical(Json.Raw value) {
        return StandardJson.INSTANCE.write(sorted(value, scalar -> scalar));
    }

    /** Sorts the members of all objects. Numbers remain text, so that they lose no digit. */
    private static Object sorted(Json.Raw value, Function<Json.Raw, Object> scalar) {
        if (value.text().startsWith("[")) {
            return Arrays.stream(StandardJson.INSTANCE.read(value.text(), Json.Raw[].class)).map(item -> sorted(item, scalar)).toList();
        } else if (!value.text().startsWith("{")) {
            return scalar.apply(value);
        }
        var members = new TreeMap<Object, Object>((Map<?, ?>) StandardJson.INSTANCE.readGeneric(value.text(), MEMBERS.type));
        members.replaceAll((name, member) -> sorted((Json.Raw) member, scalar));
        return members;
    }
}

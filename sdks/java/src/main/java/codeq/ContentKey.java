package codeq;

import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;

/**
 * Derives the key of a request from its content.
 *
 * <p>Without a key, the server compares the bytes of requests. These depend on the order of the members in a payload,
 * which for {@link Map#of} differs between processes. The key ignores that order, and the payloads stay as they are.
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
        return StandardJson.INSTANCE.write(sorted(value));
    }

    /** Sorts the members of all objects. Numbers remain text, so that they lose no digit. */
    private static Object sorted(Json.Raw value) {
        if (value.text().startsWith("[")) {
            return Arrays.stream(StandardJson.INSTANCE.read(value.text(), Json.Raw[].class)).map(ContentKey::sorted).toList();
        } else if (!value.text().startsWith("{")) {
            return value;
        }
        var members = new TreeMap<Object, Object>((Map<?, ?>) StandardJson.INSTANCE.readGeneric(value.text(), MEMBERS.type));
        members.replaceAll((name, member) -> sorted((Json.Raw) member));
        return members;
    }
}

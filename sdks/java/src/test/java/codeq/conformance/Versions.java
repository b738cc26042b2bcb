package codeq.conformance;

import codeq.Json;

/** The payloads of two versions of an application. */
final class Versions {
    /** The standard converter with one renamed member: Java forbids a record component named {@code notify}. */
    static final Json JSON = Json.ofGeneric(value -> {
        var text = Json.standard().write(value);
        return value instanceof Second ? text.replace("notifies", "notify") : text;
    }, (text, type) -> {
        var renamed = type == Second.class ? text.replace("notify", "notifies") : text;
        return Json.standard().readGeneric(renamed, type);
    });

    private record First(boolean dry, int days) {}

    private record Second(boolean dry, int days, boolean notifies) {}

    private Versions() {}

    static Class<?> type(int version) {
        return version == 1 ? First.class : Second.class;
    }
}

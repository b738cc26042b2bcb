package codeq;

import java.util.Map;

/** An answer of a {@link MemoryServer} before it is written as JSON. */
record MemoryReply(int status, Map<String, Object> body, boolean isReplayed) {
    MemoryReply(int status, Map<String, Object> body) {
        this(status, body, false);
    }

    static MemoryReply refuse(int status, String code, String text) {
        return new MemoryReply(status, Wire.object("status", status, "code", code, "detail", text, "definite", true));
    }

    static MemoryReply noRoute(String path) {
        var text = "the server in memory only runs tasks and batches; ";
        return refuse(404, "route_not_found", text + path + " needs a real server, such as `codeq dev`");
    }
}

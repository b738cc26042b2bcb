package codeq;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Answers the requests for the batches of a {@link MemoryServer}. */
final class MemoryBatches {
    private static final Pattern PATH = Pattern.compile(Pattern.quote(Batches.PATH) + "(?:/([^/?]+))?(/\\w+)?(\\?.*)?");
    private static final Pattern QUEUE = Pattern.compile("[?&]command=([^&]*)");

    /** In the order of their creation. */
    private final List<MemoryBatch> batches = new ArrayList<>();
    /** The batch that a request has created or extended, by the key of the request. */
    private final Map<String, MemoryBatch> applied = new HashMap<>();
    /** Puts a task into its queue. */
    private final Consumer<MemoryTask> store;
    private final MemoryOptions options;

    private record TasksBody(List<Json.Raw> tasks, boolean seal) {}

    /** The SDK sends each such request with a key. */
    record ChildrenBody(String leaseToken, String key, List<Json.Raw> tasks, Json.Raw batch) {}

    MemoryBatches(Consumer<MemoryTask> store, MemoryOptions options) {
        this.store = store;
        this.options = options;
    }

    /** Starts the tasks that need not wait any longer. */
    void advance() {
        // A batch depends on the states of its children, which are newer.
        for (int place = batches.size() - 1; place >= 0; place--) {
            batches.get(place).advance(store);
        }
    }

    MemoryReply answer(Transport.Request request) {
        var path = PATH.matcher(request.path());
        if (!path.matches()) {
            return MemoryReply.noRoute(request.path());
        }
        var key = request.path() + " " + request.headers().get("Idempotency-Key");
        if (path.group(1) == null) {
            return request.method().equals("POST") ? once(key, () -> create(key, request.body(), null)) : MemoryReply.noRoute(request.path());
        }
        var batch = find(path.group(1));
        if (batch == null) {
            return MemoryReply.refuse(404, "batch_not_found", "there is no batch " + path.group(1));
        }
        if (request.path().contains("include=")) {
            options.ignore("the option include of results");
        }
        return switch (request.method() + (path.group(2) == null ? "" : path.group(2))) {
            case "GET" -> new MemoryReply(200, batch.answer());
            case "GET/results" -> new MemoryReply(200, Map.of("results", batch.results(queuesIn(request.path()))));
            case "POST/tasks" -> once(key, () -> add(key, batch, StandardJson.INSTANCE.read(request.body(), TasksBody.class)));
            default -> MemoryReply.noRoute(request.path());
        };
    }

    private static List<String> queuesIn(String path) {
        return QUEUE.matcher(path).results().map(found -> URLDecoder.decode(found.group(1), StandardCharsets.UTF_8)).toList();
    }

    MemoryReply addChildren(MemoryTask parent, ChildrenBody body) {
        if (parent.batchId == null) {
            return MemoryReply.refuse(409, CodeqException.NOT_IN_BATCH, "the task belongs to no batch");
        } else if (parent.isCallback) {
            return MemoryReply.refuse(409, "batch_sealed", "a callback task cannot add to its batch");
        }
        var batch = find(parent.batchId);
        var key = parent.id + " " + body.key();
        if (parent.attempts > 1 && !applied.containsKey(key)) {
            options.ignore("the recognition of single children in a retry");
        }
        return once(key, () -> body.batch() == null ? add(key, batch, body.tasks(), parent) : create(key, body.batch().text(), parent));
    }

    /** Runs {@code change} unless an earlier request with the key has succeeded. It returns a refusal or null. */
    private MemoryReply once(String key, Supplier<MemoryReply> change) {
        var refusal = applied.containsKey(key) ? null : change.get();
        advance();
        return refusal != null ? refusal : new MemoryReply(200, applied.get(key).answer());
    }

    private MemoryReply create(String key, String body, MemoryTask parent) {
        var chosen = StandardJson.INSTANCE.read(body, MemoryBatch.Options.class);
        var refusal = MemoryRules.ofBatch(chosen);
        if (refusal != null) {
            return refusal;
        }
        var batch = new MemoryBatch("batch-" + (batches.size() + 1), chosen);
        refusal = add(key, batch, StandardJson.INSTANCE.read(body, TasksBody.class).tasks(), null);
        if (refusal == null) {
            batches.add(batch);
            if (parent != null) {
                find(parent.batchId).adopt(batch, parent);
            }
        }
        return refusal;
    }

    private MemoryReply add(String key, MemoryBatch batch, TasksBody body) {
        if (batch.isSealed && body.tasks() != null) {
            return MemoryReply.refuse(409, "batch_sealed", "the batch is sealed");
        }
        var refusal = add(key, batch, body.tasks(), null);
        batch.isSealed |= refusal == null && body.seal();
        return refusal;
    }

    private MemoryReply add(String key, MemoryBatch batch, List<Json.Raw> tasks, MemoryTask parent) {
        var refusal = batch.add(tasks, parent);
        if (refusal == null) {
            applied.put(key, batch);
        }
        return refusal;
    }

    private MemoryBatch find(String id) {
        return batches.stream().filter(batch -> batch.id.equals(id)).findFirst().orElse(null);
    }
}

package codeq;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/**
 * Adds the tasks and child batches of one attempt to its batch. The server recognises each child by its key or content.
 * This class numbers equal tasks, so that the server does not take those of several requests for one.
 */
final class Children {
    private final Job job;
    private final Task parent;
    /** The number of tasks with each content. The limit of a batch bounds its size. */
    private final Map<String, Integer> counts = new HashMap<>();
    /** For each list, how often earlier ones had its contents. A repeated list gets the same numbers. */
    private final Map<String, Map<String, Integer>> before = new HashMap<>();

    Children(Job job) {
        this.job = job;
        parent = job.task();
    }

    /** {@code key} is null if each task is recognised on its own. {@code whenFull} can be null too. */
    void addTasks(String key, List<BatchTask> tasks, WhenFull whenFull) {
        var wire = tasks.stream().map(task -> task.wire(parent.codeq)).toList();
        if (key != null && !key.isEmpty()) {
            Parts.send(key, wire.stream(), (partKey, part) -> send(Wire.object("key", partKey, "tasks", part), whenFull));
            return;
        }
        // In another order, the parts of a long list have other tasks. With the same keys, some would be lost.
        var listKey = Parts.isSingle(wire) ? ContentKey.ofAnyOrder(wire.stream()) : ContentKey.ofList(wire.stream());
        var numbers = occurrences(listKey, wire.stream().map(ContentKey::ofTask).toList()).iterator();
        var given = tasks.iterator();
        Parts.send(listKey, wire.stream(), (partKey, part) -> {
            var marked = new ArrayList<Json.Raw>();
            for (var task : part) {
                int number = numbers.next();
                boolean needsMark = given.next().key == null && (number > 0 || marked.isEmpty());
                marked.add(needsMark ? withOccurrence(task, number) : task);
            }
            return send(Wire.object("key", partKey, "tasks", marked), whenFull);
        });
    }

    /** {@code batchKey} can be null. */
    Batches.Batch addBatch(String batchKey, NewBatch batch) {
        var wire = batch.wireOptions(parent.codeq);
        if (wire.containsKey("open")) {
            throw CodeqException.invalid("a child batch cannot be open; its tasks can add others with addTasks");
        } else if (wire.containsKey("onRedrive")) {
            throw CodeqException.invalid("a child batch cannot have onRedrive; it follows its parent");
        }
        var tasks = new ArrayList<>(batch.wireTasks(parent.codeq).toList());
        var key = batch.key;
        if (key == null || key.isEmpty()) {
            var options = new Json.Raw(Client.writeBody(batchKey == null ? wire : List.of(wire, batchKey)));
            key = ContentKey.ofAnyOrder(Stream.concat(Stream.of(options), tasks.stream()));
            if (!tasks.isEmpty() && batch.tasks.get(0).key == null) {
                tasks.set(0, withOccurrence(tasks.get(0), 0));
            }
        }
        wire.put("tasks", tasks);
        return send(Wire.object("key", key, "batchKey", batchKey, "batch", wire), batch.whenFull);
    }

    private synchronized List<Integer> occurrences(String list, List<String> contents) {
        if (!before.containsKey(list)) {
            var known = new HashMap<String, Integer>();
            contents.forEach(content -> known.computeIfAbsent(content, counts::get));
            contents.forEach(content -> counts.merge(content, 1, Integer::sum));
            before.put(list, known);
        }
        var seen = new HashMap<>(before.get(list));
        return contents.stream().map(content -> seen.merge(content, 1, Integer::sum) - 1).toList();
    }

    /** One occurrence makes the server compare all tasks of a request that has a key. */
    private static Json.Raw withOccurrence(Json.Raw task, int number) {
        return new Json.Raw("{\"occurrence\":" + number + "," + task.text().substring(1));
    }

    private Batches.Batch send(Map<String, Object> body, WhenFull whenFull) {
        body.putAll(Wire.object("leaseToken", parent.data.leaseToken(), "whenFull", WhenFull.wire(whenFull)));
        var batch = Capacity.send(job, Call.post(Call.task(parent.id(), "/children"), body), Batches.Batch.class);
        for (var warning : batch.warnings()) {
            if (warning.field().equals("key") || warning.field().equals("tasks")) {
                Worker.LOG.log(Level.WARNING, "the children of task " + parent.id() + ": " + warning.detail());
            }
        }
        return batch;
    }
}

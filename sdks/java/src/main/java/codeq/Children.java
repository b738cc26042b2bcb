package codeq;

import java.util.List;
import java.util.stream.Stream;

/** Adds tasks and child batches to the batch of a claimed task. The server applies each key once for the task. */
record Children(Task parent) {
    /** {@code key} is null if the content identifies the tasks. */
    void addTasks(String key, List<BatchTask> tasks) {
        var wire = tasks.stream().map(task -> task.wire(parent.codeq)).toList();
        Parts.send(key == null || key.isEmpty() ? contentKey(wire) : key, wire.stream(), (partKey, part) -> send(partKey, "tasks", part));
    }

    Batches.Batch addBatch(NewBatch batch) {
        var wire = batch.wireOptions(parent.codeq);
        if (wire.containsKey("open")) {
            throw CodeqException.invalid("a child batch cannot be open; its tasks can add others with addTasks");
        }
        var tasks = batch.wireTasks(parent.codeq).toList();
        var key = batch.key != null && !batch.key.isEmpty()
                ? batch.key : ContentKey.ofAnyOrder(Stream.concat(Stream.of(new Json.Raw(Client.writeBody(wire))), tasks.stream()));
        wire.put("tasks", tasks);
        return send(key, "batch", wire);
    }

    private static String contentKey(List<Json.Raw> tasks) {
        // In another order, the parts of a long list have other tasks. With the same keys, some would be lost.
        return Parts.isSingle(tasks) ? ContentKey.ofAnyOrder(tasks.stream()) : ContentKey.ofList(tasks.stream());
    }

    private Batches.Batch send(String key, String field, Object content) {
        var body = Wire.object("leaseToken", parent.data.leaseToken(), "key", key, field, content);
        return parent.codeq.send(Call.post(Call.task(parent.id(), "/children"), body), Batches.Batch.class);
    }
}

package codeq;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;

/** A batch of a {@link MemoryServer}, with the rules by which its tasks start. */
final class MemoryBatch {
    private enum State {
        WAITING, ACTIVE, COMPLETED, FAILED, DEAD, CANCELLED;

        boolean hasEnded() {
            return compareTo(COMPLETED) >= 0;
        }
    }

    /** The options of a new batch. */
    record Options(String name, Map<String, String> labels, Map<String, MemoryTask.Body> callbacks, boolean open) {}

    /** What a task of a batch has beyond other tasks. An item of {@code dependsOn} is a name or an object. */
    record Links(String name, List<Object> dependsOn, boolean dependsOnAll, String ifFailed) {}

    private record Dependency(Member on, String ifFailed) {}

    /** A task of the batch, or a child batch. */
    private static final class Member {
        Links links = new Links(null, null, false, null);
        final List<Dependency> dependsOn = new ArrayList<>();
        /** Whether the member has {@code dependsOnAll}, or depends on such a member. */
        boolean isFinal;
        /** Has no id before it starts. Null for a child batch. */
        MemoryTask task;
        MemoryBatch child;
        /** The number of the member that has added this one, or null. */
        Integer parent;

        State state() {
            if (child != null) {
                return switch (child.state()) {
                    case SUCCEEDED -> State.COMPLETED;
                    case FAILED -> State.FAILED;
                    default -> State.ACTIVE;
                };
            }
            return task.state.hasEnded() ? State.valueOf(task.state.name()) : task.id == null ? State.WAITING : State.ACTIVE;
        }

        Map<String, Object> outcome() {
            return child != null
                    ? Wire.object("state", state(), "childBatchId", child.id)
                    : Wire.object("name", links.name(), "state", state(), "taskId", task.id, "result", task.result, "error", task.error);
        }
    }

    final String id;
    private final Options options;
    private final List<Member> members = new ArrayList<>();
    private final Map<String, Member> named = new HashMap<>();
    private final List<Batches.Callback> called = new ArrayList<>();
    private String parentId;
    boolean isSealed;

    MemoryBatch(String id, Options options) {
        this.id = id;
        this.options = options;
        isSealed = !options.open();
    }

    /** Adds all tasks and returns null, or adds none and returns the refusal. {@code parent} adds them, or is null. */
    MemoryReply add(List<Json.Raw> tasks, MemoryTask parent) {
        var parentNumber = numberOf(parent);
        var added = new ArrayList<Member>();
        var names = new HashMap<>(named);
        for (var text : Wire.list(tasks)) {
            var member = new Member();
            member.links = StandardJson.INSTANCE.read(text.text(), Links.class);
            member.task = new MemoryTask(StandardJson.INSTANCE.read(text.text(), MemoryTask.Body.class), Map.of());
            member.parent = parentNumber;
            var refusal = MemoryRules.ofBatchTask(member.task.body, "tasks[" + added.size() + "].");
            if (refusal != null || (refusal = link(member, names)) != null) {
                return refusal;
            }
            added.add(member);
        }
        members.addAll(added);
        named.putAll(names);
        return null;
    }

    /** Finds the dependencies of a new member and enters its name. Returns a refusal or null. */
    private static MemoryReply link(Member member, Map<String, Member> names) {
        var links = member.links;
        member.isFinal = links.dependsOnAll();
        for (var item : Wire.list(links.dependsOn())) {
            Map<?, ?> wanted = item instanceof Map<?, ?> object ? object : Map.of("name", item);
            var on = names.get(wanted.get("name"));
            if (on == null) {
                return MemoryReply.refuse(400, "invalid_dependency", "no earlier task has the name " + wanted.get("name"));
            }
            member.dependsOn.add(new Dependency(on, wanted.get("ifFailed") instanceof String own ? own : links.ifFailed()));
            member.isFinal |= on.isFinal;
        }
        boolean isTaken = links.name() != null && names.put(links.name(), member) != null;
        return isTaken ? MemoryReply.refuse(400, "invalid_dependency", "two tasks have the name " + links.name()) : null;
    }

    /** Returns the number of a task in this batch, or null for null. */
    private Integer numberOf(MemoryTask task) {
        return task == null ? null : members.stream().map(member -> member.task).toList().indexOf(task);
    }

    void adopt(MemoryBatch child, MemoryTask parent) {
        var member = new Member();
        member.parent = numberOf(parent);
        member.child = child;
        members.add(member);
        child.parentId = id;
    }

    /** Starts or cancels the tasks that need not wait any longer. {@code store} puts a task into its queue. */
    void advance(Consumer<MemoryTask> store) {
        // A final member can precede those for which it waits.
        members.stream().filter(member -> !member.isFinal).forEach(member -> advance(member, store));
        members.stream().filter(member -> member.isFinal).forEach(member -> advance(member, store));
        var state = state();
        callIf(count(State.FAILED) + count(State.DEAD) > 0, "died", store);
        callIf(state == BatchState.SUCCEEDED || state == BatchState.FAILED, "ended", store);
        callIf(state == BatchState.SUCCEEDED, "succeeded", store);
    }

    private void advance(Member member, Consumer<MemoryTask> store) {
        var next = member.state() == State.WAITING ? next(member) : null;
        if (next == State.CANCELLED) {
            member.task.end(TaskState.CANCELLED);
        } else if (next == State.ACTIVE) {
            member.task.batchId = id;
            member.task.dependsOn = member.dependsOn.stream().map(dependency -> dependency.on().outcome()).toList();
            store.accept(member.task);
        }
    }

    /** Returns the state that a waiting member should have now. */
    private State next(Member member) {
        var dependencies = new ArrayList<>(member.dependsOn);
        if (member.links.dependsOnAll()) {
            members.stream().filter(other -> !other.isFinal).forEach(other -> dependencies.add(new Dependency(other, member.links.ifFailed())));
        }
        var next = member.links.dependsOnAll() && !isSealed ? State.WAITING : State.ACTIVE;
        for (var dependency : dependencies) {
            var state = dependency.on().state();
            boolean hasFailed = state.hasEnded() && state != State.COMPLETED;
            if (hasFailed && "cancel".equals(dependency.ifFailed())) {
                return State.CANCELLED;
            } else if (!state.hasEnded() || hasFailed && !"run".equals(dependency.ifFailed())) {
                next = State.WAITING;
            }
        }
        return next;
    }

    private void callIf(boolean isDue, String when, Consumer<MemoryTask> store) {
        var body = isDue && options.callbacks() != null ? options.callbacks().remove(when) : null;
        if (body != null) {
            var task = new MemoryTask(body, Map.of());
            task.batchId = id;
            task.isCallback = true;
            store.accept(task);
            called.add(new Batches.Callback(when, task.id));
        }
    }

    private long count(State state) {
        return members.stream().filter(member -> member.state() == state).count();
    }

    private BatchState state() {
        if (!isSealed) {
            return BatchState.OPEN;
        }
        var states = members.stream().map(Member::state).distinct().toList();
        if (states.contains(State.ACTIVE)) {
            return BatchState.RUNNING;
        }
        return states.stream().allMatch(State.COMPLETED::equals) ? BatchState.SUCCEEDED : BatchState.FAILED;
    }

    Map<String, Object> answer() {
        var counts = new TreeMap<String, Integer>();
        members.forEach(member -> counts.merge(member.state().name().toLowerCase(Locale.ROOT), 1, Integer::sum));
        return Wire.object(
                "batchId", id, "parentId", parentId, "name", options.name(), "labels", options.labels(), "state", state(),
                "sealed", isSealed, "counts", counts, "called", called);
    }

    /** Returns the results of the tasks of {@code queues}, or all results if it is empty. */
    List<Map<String, Object>> results(List<String> queues) {
        var results = new ArrayList<Map<String, Object>>();
        for (int number = 0; number < members.size(); number++) {
            var member = members.get(number);
            var queue = member.task == null ? null : member.task.body.command();
            if (!member.isFinal && member.state().hasEnded() && (queues.isEmpty() || queue != null && queues.contains(queue))) {
                var result = member.outcome();
                result.putAll(Wire.object("number", number, "command", queue, "parent", member.parent));
                results.add(result);
            }
        }
        return results;
    }
}

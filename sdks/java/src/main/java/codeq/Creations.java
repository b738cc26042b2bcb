package codeq;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** One call that creates a task, or many tasks with few requests. */
final class Creations {
    /** The most new keys for a task. It needs a second one only if the process is copied again meanwhile. */
    private static final int RENEWALS = 2;

    private final Codeq codeq;
    private final Client client;
    /** The end of the whole call. The client's time for retries applies to each request. */
    private final long deadline;
    /** The error of all further tasks after no server has accepted a request, or null. */
    private CodeqException outage;

    /** A task on its way to the server. */
    private static final class Item {
        Map<String, Object> wire;
        /** Null if the task has no key of a producer session. */
        Sessions.Key key;
        /** Whether a request may have created the task. */
        boolean isMaybeDone;
        int renewals;
        Task task;
        CodeqException error;

        int bytes() {
            return payload().text().length() + 300;
        }

        /** Returns the payload as the server stores it. */
        Json.Raw payload() {
            return new Json.Raw(String.valueOf(((Json.Raw) wire.get("payload")).text()).strip());
        }

        Task.Creation creation(boolean isReplayed, List<ServerWarning> warnings) {
            return new Task.Creation(payload(), isReplayed, warnings);
        }

        boolean isDebounced() {
            return NewTask.DEBOUNCE.equals(wire.get("idempotencyMode"));
        }

        void fail(CodeqException failure) {
            error = failure;
            isMaybeDone |= failure.isMaybeDone || !failure.isDefinite();
        }
    }

    Creations(Codeq codeq, Client client, long deadline) {
        this.codeq = codeq;
        this.client = client;
        this.deadline = deadline;
    }

    Task create(NewTask task) {
        var item = new Item();
        item.wire = task.wire(codeq);
        begin(item);
        try {
            do {
                sendSingle(item);
            } while (renewIfCopied(item));
        } finally {
            end(item);
        }
        if (item.error != null) {
            throw item.error;
        }
        return item.task;
    }

    private void sendSingle(Item item) {
        try {
            var call = Call.post(Call.TASKS, item.wire).minimal();
            call.isShareable = true;
            var answer = client.send(codeq.traced(call), Wire.TaskData.class, deadline);
            item.error = null;
            item.task = new Task(codeq, answer.value(), item.creation(answer.isReplayed(), answer.value().warnings()));
        } catch (CodeqException failure) {
            item.fail(failure);
        }
    }

    List<Task> create(List<NewTask> tasks) {
        var items = new ArrayList<Item>();
        var request = new ArrayList<Item>();
        int bytes = 0;
        for (var task : tasks) {
            var item = new Item();
            items.add(item);
            try {
                item.wire = task.wire(codeq);
            } catch (CodeqException invalid) {
                item.fail(invalid);
                continue;
            }
            if (request.size() == Call.ITEMS || !request.isEmpty() && bytes + item.bytes() > Call.BYTES) {
                send(request);
                request.clear();
                bytes = 0;
            }
            request.add(item);
            bytes += item.bytes();
        }
        send(request);
        return tasksOf(items);
    }

    private static List<Task> tasksOf(List<Item> items) {
        var created = Arrays.asList(items.stream().map(item -> item.task).toArray(Task[]::new));
        var failed = new TreeMap<Integer, CodeqException>();
        for (int place = 0; place < items.size(); place++) {
            if (items.get(place).task == null) {
                failed.put(place, items.get(place).error);
            }
        }
        if (!failed.isEmpty()) {
            throw new BatchException(created, failed);
        }
        return created;
    }

    /** Gives a task the keys that it lacks, just before its first request. */
    private void begin(Item item) {
        if (item.wire.containsKey("idempotencyMode") && !item.wire.containsKey("idempotencyKey")) {
            warnOfMissingKey(item.wire.get("command"), item.wire.get("idempotencyMode"));
            item.wire.put("idempotencyKey", RandomBits.key());
        }
        if (item.isDebounced() || !item.wire.containsKey("idempotencyKey")) {
            drawSessionKey(item);
        }
    }

    /** Without the key of a session, a late copy of the request for a debounced task would replace a newer task. */
    private void drawSessionKey(Item item) {
        item.key = client.sessions.begin();
        item.wire.put(item.isDebounced() ? "sessionKey" : "idempotencyKey", item.key.text());
    }

    private void warnOfMissingKey(Object queue, Object mode) {
        if (!mode.equals(NewTask.KeyMode.WINDOW.text) && client.keylessQueues.add(queue)) {
            Worker.LOG.log(Level.WARNING, "the key mode " + mode + " has no effect without a key, so each call creates a task in queue "
                    + queue + "; set a key too");
        }
    }

    /** Leaves a session that a copy of this process uses too. Returns whether the task has a new key to send. */
    private boolean renewIfCopied(Item item) {
        if (item.key == null || item.error == null
                || !List.of("sequence_settled", CodeqException.IDEMPOTENCY_CONFLICT).contains(item.error.code())) {
            return false;
        }
        client.sessions.leave(item.key);
        if (item.isMaybeDone) {
            var text = "an earlier attempt may have created the task, and a copy of this process uses its session";
            item.error = new CodeqException(CodeqException.OUTCOME_UNKNOWN, text, false, item.error);
            item.error.isSettled = true;
        }
        if (item.isMaybeDone || item.renewals++ >= RENEWALS) {
            return false;
        }
        drawSessionKey(item);
        return true;
    }

    /** Records that the client sends no further request for a task. */
    private void end(Item item) {
        item.wire = null;
        if (item.error != null && item.isMaybeDone) {
            // The refusal of a later request says nothing about an earlier one.
            item.error = item.error.indefinite();
        }
        if (item.key != null) {
            client.sessions.end(item.key, item.task != null || item.error != null && item.error.isDefinite());
        }
    }

    /** Creates the tasks of one request, and repeats those that no server accepted yet. */
    private void send(List<Item> items) {
        if (outage == null && System.nanoTime() - deadline >= 0) {
            outage = new CodeqException(CodeqException.UNAVAILABLE, "the task was not sent: the time is over", true, null);
        }
        if (outage != null) {
            items.forEach(item -> item.fail(outage));
            return;
        }
        items.forEach(this::begin);
        try {
            long end = System.nanoTime() + client.retryFor;
            var left = new ArrayList<>(items);
            for (int tries = 1; !left.isEmpty(); tries++) {
                for (List<Item> due = left; !due.isEmpty(); due = due.stream().filter(this::renewIfCopied).toList()) {
                    sendOnce(due, end);
                }
                left.removeIf(item -> item.task != null || item.error.isFinal() || item.error.isSettled);
                long pause = 0;
                for (var item : left) {
                    pause = Math.max(pause, Client.itemPause(item.error, tries));
                }
                long next = System.nanoTime() + pause;
                if (left.isEmpty() || outage != null || next - end > 0 || next - deadline >= 0 || !Client.sleep(pause)) {
                    return;
                }
            }
        } finally {
            items.forEach(this::end);
        }
    }

    /** Sends one request, and sets the task or the error of each item. */
    private void sendOnce(List<Item> items, long end) {
        CodeqException failure;
        try {
            var call = Call.post(Call.TASKS + "/batch", Map.of("tasks", items.stream().map(item -> item.wire).toList())).minimal();
            call.retryFor = Math.max(end - System.nanoTime(), 0);
            var answer = client.send(codeq.traced(call), Wire.Items.class, deadline);
            var results = answer.value().results();
            if (results.size() == items.size()) {
                for (int place = 0; place < results.size(); place++) {
                    apply(items.get(place), results.get(place), answer.isMaybeDone(), Wire.warningsOf(answer.value().warnings(), place));
                }
                return;
            }
            var text = "the server returned " + results.size() + " results for " + items.size() + " tasks";
            failure = new CodeqException(CodeqException.OUTCOME_UNKNOWN, text, false, null);
        } catch (CodeqException refusal) {
            failure = refusal;
        }
        for (var item : items) {
            item.fail(failure);
        }
        if (items.size() > 1 && (failure.code().equals("batch_too_large") || failure.status() == 413)) {
            // The server accepts fewer or smaller tasks in a request than by default.
            int half = items.size() / 2;
            sendOnce(items.subList(0, half), end);
            if (outage == null) {
                sendOnce(items.subList(half, items.size()), end);
            }
        } else if (!failure.isFinal()) {
            var text = "the task was not sent, because an earlier request failed: " + failure.getMessage();
            outage = new CodeqException(CodeqException.UNAVAILABLE, text, true, failure);
        }
    }

    private void apply(Item item, Wire.Item result, boolean isMaybeDone, List<ServerWarning> warnings) {
        item.isMaybeDone |= isMaybeDone;
        if (result.task() == null) {
            item.fail(result.failure());
        } else {
            item.error = null;
            item.task = new Task(codeq, result.task(), item.creation(result.replayed() && !item.isMaybeDone, warnings));
        }
    }
}

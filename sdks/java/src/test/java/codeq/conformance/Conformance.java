package codeq.conformance;

import codeq.BatchException;
import codeq.BatchResult;
import codeq.Codeq;
import codeq.CodeqException;
import codeq.Job;
import codeq.JobException;
import codeq.JobItem;
import codeq.Json;
import codeq.NewTask;
import codeq.Schedules;
import codeq.Task;
import codeq.TraceContext;
import codeq.Worker;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/** The subject of the conformance scenarios. The protocol is described in {@code sdks/conformance/README.md}. */
public final class Conformance {
    private final Codeq codeq = Codeq.builder().json(Versions.JSON).connect();
    private final PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    /** The workers that the runner has stopped. */
    private final Set<Worker> stopped = ConcurrentHashMap.newKeySet();
    /** The threads of the running commands, by the id of the command. */
    private final Map<Integer, Thread> running = new ConcurrentHashMap<>();
    private Worker worker;

    /** One line of the runner. */
    private record Command(
            int id, String command, String queue, List<String> queues, Json.Raw payload, List<Json.Raw> payloads, int priority, int delayMs,
            int maxAttempts, String key, int timeoutMs, String task, int slots, int leaseMs, Integer graceMs, int attemptTimeoutMs,
            String traceParent, String name, int intervalMs, int many, boolean fresh, String owner,
            List<Command> schedules, int version, String keyMode, boolean countInterrupted, int call) {}

    /** The payload of a task. */
    private record Act(
            String act, Json.Raw value, String error, Integer afterMs, int ms, int bytes, boolean inResult, List<String> log, String queue,
            List<String> queues, Json.Raw payload) {
        void logTo(Job job) {
            if (log != null) {
                log.forEach(job::log);
            }
        }
    }

    /** Runs commands until the standard input ends. */
    public static void main(String[] arguments) throws Exception {
        new Conformance().run();
        Runtime.getRuntime().halt(0); // without waiting for running handlers
    }

    private void run() throws Exception {
        var commands = Executors.newCachedThreadPool();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (var line = lines.readLine(); line != null; line = lines.readLine()) {
            var text = line;
            var command = Json.standard().read(text, Command.class);
            if (command.command().equals("work") || command.command().equals("stop")) {
                write(answer(command, text)); // These commands share the worker.
            } else {
                commands.execute(() -> write(answer(command, text)));
            }
        }
    }

    private synchronized void write(Map<String, Object> message) {
        try {
            output.println(Json.standard().write(message));
        } catch (Exception fault) {
            throw new IllegalStateException(fault);
        }
    }

    private Map<String, Object> answer(Command command, String text) {
        var reply = new HashMap<String, Object>();
        running.put(command.id(), Thread.currentThread());
        try (var fresh = command.fresh() ? Codeq.connect() : null) {
            reply.putAll(reply(fresh == null ? codeq : fresh, command, text));
        } catch (CodeqException failure) {
            reply.putAll(Map.of("code", failure.code(), "definite", failure.isDefinite(), "error", failure.getMessage()));
        } catch (Exception fault) {
            reply.putAll(Map.of("code", "unexpected", "definite", false, "error", fault.toString()));
        }
        running.remove(command.id());
        reply.put("id", command.id());
        return reply;
    }

    private Map<String, Object> reply(Codeq codeq, Command command, String text) throws Exception {
        var timeout = Duration.ofMillis(command.timeoutMs());
        var limited = timeout.isZero() ? codeq : codeq.within(timeout);
        switch (command.command()) {
            case "create":
                var trace = command.traceParent() == null ? null : new TraceContext(command.traceParent(), null);
                var task = NewTask.of(command.queue(), command.payload())
                        .priority(command.priority())
                        .delay(Duration.ofMillis(command.delayMs()))
                        .maxAttempts(command.maxAttempts())
                        .attemptTimeout(command.attemptTimeoutMs() == 0 ? null : Duration.ofMillis(command.attemptTimeoutMs()))
                        .key(command.key());
                return Map.of("task", limited.inTrace(trace).create("debounce".equals(command.keyMode()) ? task.debounced() : task).id());
            case "abort":
                // The map is locked meanwhile, so the thread cannot have begun another command.
                running.computeIfPresent(command.call(), (id, thread) -> {
                    thread.interrupt();
                    return thread;
                });
                return Map.of("ok", true);
            case "createTyped":
                var options = Versions.JSON.read(text, Versions.type(command.version()));
                return Map.of("task", limited.create(command.queue(), options).id());
            case "createMany":
                var created = createMany(limited, command);
                return Map.of("tasks", created.stream().map(each -> each == null ? new Json.Raw("null") : each.id()).toList());
            case "await":
                // Reading the task is a call of its own, which needs time for an answer even with a short wait.
                return await(codeq.within(timeout.plusSeconds(2)).task(command.task()), timeout);
            case "cancel":
                return Map.of("state", codeq.task(command.task()).cancel().state());
            case "schedule":
                var times = Schedules.Times.every(Duration.ofMillis(command.intervalMs()));
                codeq.schedules().set(command.name(), times, NewTask.of(command.queue(), command.payload()));
                return Map.of("ok", true);
            case "work":
                worker = work(command);
                return Map.of("ok", true);
            case "stop":
                stopped.add(worker);
                if (command.graceMs() == null) {
                    worker.close();
                } else {
                    worker.stop(Duration.ofMillis(command.graceMs()));
                }
                return Map.of("ok", true);
            default:
                throw new IllegalArgumentException("unknown command " + command.command());
        }
    }

    private Worker work(Command command) {
        var options = codeq.worker().slots(command.slots()).lease(Duration.ofMillis(command.leaseMs()))
                .countInterrupted(command.countInterrupted());
        if (command.owner() != null) {
            options.schedules(command.owner(), command.schedules().stream().map(each -> new Schedules.Definition(
                    each.name(), Schedules.Times.every(Duration.ofMillis(each.intervalMs())),
                    NewTask.of(each.queue(), each.payload()))).toList());
        }
        for (var queue : command.queues()) {
            if (command.version() > 0) {
                options.handle(queue, Versions.type(command.version()), payload -> payload);
            } else if (command.many() > 0) {
                options.handleMany(queue, Act.class, command.many(), Duration.ofSeconds(1), this::handleMany);
            } else {
                options.handle(queue, Act.class, this::handle);
            }
        }
        var started = options.start();
        new Thread(() -> {
            try {
                started.join();
                if (!stopped.remove(started)) {
                    write(Map.of("event", "drained"));
                }
            } catch (CodeqException failure) {
                write(Map.of("event", "ended", "code", failure.code()));
            } catch (InterruptedException interruption) {
                Thread.currentThread().interrupt();
            }
        }).start();
        return started;
    }

    private static List<Task> createMany(Codeq codeq, Command command) {
        try {
            return codeq.createMany(command.payloads().stream().map(payload -> NewTask.of(command.queue(), payload)).toList());
        } catch (BatchException refused) {
            var first = refused.errors().get(0);
            if (first != null && List.of(CodeqException.UNAVAILABLE, CodeqException.OUTCOME_UNKNOWN).contains(first.code())) {
                throw first;
            }
            return refused.tasks();
        }
    }

    private static Map<String, Object> await(Task task, Duration timeout) {
        try {
            var ended = task.await(timeout);
            var reply = new HashMap<String, Object>(Map.of("state", ended.state()));
            reply.put("result", ended.result(Json.Raw.class));
            reply.put("error", ended.error());
            reply.put("errorType", ended.errorType());
            reply.put("errorStack", ended.errorStack());
            return reply;
        } catch (CodeqException failure) {
            if (failure.code().equals(CodeqException.TIMEOUT)) {
                return Map.of("state", new Json.Raw("null"));
            }
            throw failure;
        }
    }

    private void handleMany(List<JobItem<Act>> items) {
        items.forEach(item -> item.payload().logTo(item.job()));
        write(Map.of("event", "called", "tasks", items.stream().map(item -> item.job().id()).toList()));
        for (var item : items) {
            item.result(item.payload().value());
            if (item.payload().act().equals("fail")) {
                item.fail(JobException.fail(item.payload().error()));
            }
        }
    }

    private static Map<String, Object> describe(Task task) {
        var results = new HashMap<String, Object>();
        task.dependsOn().forEach(earlier -> results.put(earlier.name(), earlier.result(Json.Raw.class)));
        var known = new HashMap<String, Object>(Map.of("dependsOn", results));
        known.put("batchId", task.batchId());
        known.put("scheduledForMs", task.scheduledFor() == null ? null : task.scheduledFor().toEpochMilli());
        known.put("traceParent", task.trace() == null ? null : task.trace().parent());
        return known;
    }

    /** Returns the value that an accessor reads, or its error. */
    private static Map<String, Object> reading(Supplier<Json.Raw> accessor) {
        var reading = new HashMap<String, Object>();
        try {
            reading.put("value", accessor.get());
        } catch (CodeqException failure) {
            reading.put("error", failure.getMessage());
        }
        return reading;
    }

    private static Map<String, Object> row(BatchResult result) {
        var row = reading(() -> result.result(Json.Raw.class));
        row.put("queue", result.queue());
        row.put("parent", result.parent());
        row.put("state", result.state());
        return row;
    }

    private static Object reportUntilInterrupted(Job job) throws InterruptedException {
        while (true) {
            try {
                job.progress(50, "");
            } catch (CodeqException ignored) {
                // The protocol ignores these errors.
            }
            Thread.sleep(100);
        }
    }

    /** Processes a task as its payload says, and reports events. */
    private Object handle(Act act, Job job) throws Exception {
        var name = act == null ? "describe" : act.act();
        if (name.equals("nothing")) {
            return null;
        } else if (act != null) {
            act.logTo(job);
        }
        write(Map.of("event", "started", "task", job.id(), "attempt", job.attempt()));
        try {
            switch (name) {
                case "fail":
                    throw JobException.fail(act.error());
                case "retry":
                    throw act.afterMs() == null ? JobException.retry(act.error())
                            : JobException.retry(Duration.ofMillis(act.afterMs()), act.error());
                case "throw":
                    throw new IllegalStateException(act.error());
                case "release":
                    throw JobException.release();
                case "hang":
                    // `join` ignores interruptions.
                    new CompletableFuture<>().completeOnTimeout(null, act.ms(), TimeUnit.MILLISECONDS).join();
                    return act.value();
                case "large":
                    return Map.of("text", "x".repeat(act.bytes()));
                case "garble":
                    var text = "before \uD800 after";
                    if (act.inResult()) {
                        return Map.of("text", text);
                    }
                    throw new IllegalStateException(text);
                case "describe":
                    return describe(job.task());
                case "progress":
                    return reportUntilInterrupted(job);
                case "create":
                    return Map.of("task", codeq.create(act.queue(), act.payload()).id());
                case "inputs":
                    return job.task().dependsOn().stream()
                            .collect(Collectors.toMap(Task.Dependency::name, input -> reading(() -> input.result(Json.Raw.class))));
                case "collect":
                    return Map.of("rows", job.batchResultsOf(act.queues()).map(Conformance::row).toList());
                case "sleep":
                    Thread.sleep(act.ms());
                    return act.value();
                default:
                    return act.value();
            }
        } catch (InterruptedException interruption) {
            var reason = job.cancelReason().name().toLowerCase(Locale.ROOT).replaceAll("^(task|worker)_", "");
            write(Map.of("event", "interrupted", "task", job.id(), "reason", reason));
            throw interruption;
        } finally {
            write(Map.of("event", "finished", "task", job.id()));
        }
    }
}

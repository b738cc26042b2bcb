package codeq;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Schedules create tasks at the times of a cron expression, or at an interval; see {@link Codeq#schedules}. */
public final class Schedules {
    private static final String PATH = "/v1/codeq/schedules";

    private final Codeq codeq;
    private final Client client;

    /** What happens to runs that were due during an outage. */
    public enum Missed {
        /** One task makes up for all of them. This is the default. */
        ONCE,
        /** Each one gets its task. */
        ALL,
        /** None gets a task. */
        SKIP
    }

    /** The times of a schedule. */
    public static final class Times {
        private final Map<String, Object> wire;

        private Times(Map<String, Object> wire) {
            this.wire = wire;
        }

        /** Returns the times of a cron expression in a time zone. */
        public static Times cron(String expression, ZoneId zone) {
            // Java calls the offset 0 "Z".
            return new Times(Wire.object("cron", expression, "timeZone", zone.getId().equals("Z") ? "UTC" : zone.getId()));
        }

        /** Returns times at an interval of at least 1 s. */
        public static Times every(Duration interval) {
            return new Times(Wire.object("intervalSeconds", NewTask.seconds(interval)));
        }

        /** Sets what happens to runs that were due during an outage. */
        public Times missed(Missed missed) {
            wire.put("missed", missed.name().toLowerCase(Locale.ROOT));
            return this;
        }

        /** Skips each run while the task of the last one has not ended. */
        public Times skipOverlap() {
            wire.put("overlap", "skip");
            return this;
        }

        /** Starts a batch with each run, to which its task can add. The run lasts until the batch has ended. */
        public Times batch() {
            wire.put("batch", true);
            return this;
        }

        /** Sets the time before which the schedule does not run. An interval counts from it, or else from 1970. */
        public Times startAt(Instant time) {
            wire.put("startAt", time.toString());
            return this;
        }

        /** Sets the time after which the schedule does not run. */
        public Times endAt(Instant time) {
            wire.put("endAt", time.toString());
            return this;
        }
    }

    /**
     * A schedule as a server returned it. It has either {@code cron} or {@code intervalSeconds}. {@code owner} is null
     * unless the schedule is declared.
     */
    public record Schedule(
            @WireName("command") String queue, String name, String cron, String timeZone, Double intervalSeconds, boolean paused,
            String overlap, Instant startAt, Instant endAt, long runs, Run lastRun, List<Run> nextRuns,
            List<ServerWarning> warnings, String owner, boolean batch) {
        /** Replaces absent warnings with an empty list. */
        public Schedule {
            warnings = Wire.list(warnings);
        }
    }

    /** A schedule to declare. It has the parameters of {@link Schedules#set}. */
    public record Definition(String name, Times times, NewTask task) {}

    /** The answer to a declaration. It is not {@code inEffect} while processes repeat a newer one. */
    public record Declaration(String owner, boolean inEffect, double renewAfterSeconds) {}

    /** A run of a schedule. A past one has the id of its task. */
    public record Run(Instant at, String taskId) {}

    private record Page(List<Schedule> schedules) {}

    Schedules(Codeq codeq, Client client) {
        this.client = client;
        this.codeq = codeq;
    }

    private static String path(String queue, String name) {
        return PATH + Call.segment(queue) + Call.segment(name);
    }

    /**
     * Creates or replaces a schedule. Each process of a program can call this at its start: the cluster keeps one
     * schedule, and creates one task per run.
     *
     * @param name identifies the schedule within the queue of the task
     * @param task cannot have a delay, a start time, an idempotency key or {@link NewTask#expiresAt}
     */
    public Schedule set(String name, Times times, NewTask task) {
        return codeq.send(Call.write("PUT", path(task.queue(), name), wire(new Definition(name, times, task))), Schedule.class);
    }

    /**
     * Sets all schedules of an owner, and deletes its other ones. A list that a newer one has replaced changes nothing
     * until no process has repeated the newer one for 2 minutes. The client then logs a warning.
     */
    public Declaration declare(String owner, List<Definition> schedules) {
        var answer = codeq.send(declaration(owner, schedules), Declaration.class);
        if (answer != null && !answer.inEffect()) {
            Worker.LOG.log(Level.WARNING, "the schedules of \"" + owner + "\" are unchanged, because a newer list has superseded this one;"
                    + " to roll back, repeat the call when the newer list has not been declared for 2 minutes, or use keepDeclared");
        }
        return answer;
    }

    /**
     * Repeats {@link #declare} in the background, and waits up to 3 s for the first answer. Failures are logged and
     * repeated.
     */
    public ScheduleKeeper keepDeclared(String owner, List<Definition> schedules) {
        return keeper(owner, schedules).start();
    }

    ScheduleKeeper keeper(String owner, List<Definition> schedules) {
        return new ScheduleKeeper(client, owner, declaration(owner, schedules));
    }

    private Call declaration(String owner, List<Definition> schedules) {
        var list = schedules.stream().map(schedule -> {
            var named = Wire.object("command", schedule.task().queue(), "name", schedule.name());
            named.putAll(wire(schedule));
            return named;
        }).toList();
        return Call.write("PUT", "/v1/codeq/schedule-owners" + Call.segment(owner), Map.of("schedules", list));
    }

    private Map<String, Object> wire(Definition schedule) {
        var task = schedule.task().wire(codeq);
        task.remove("command");
        var body = Wire.object("task", task);
        body.putAll(schedule.times().wire);
        return body;
    }

    /** Returns a schedule. */
    public Schedule get(String queue, String name) {
        return codeq.send(Call.get(path(queue, name)), Schedule.class);
    }

    /** Lists the schedules of a queue, or of all queues if {@code queue} is null. */
    public ListPage<Schedule> list(String queue) {
        return ListPage.read(codeq, PATH, Wire.object("command", queue), Page.class, Page::schedules);
    }

    /** Deletes a schedule. The tasks that it has created remain. */
    public void delete(String queue, String name) {
        codeq.send(Call.write("DELETE", path(queue, name), null), Json.Raw.class);
    }

    /** Stops the runs of a schedule. */
    public Schedule pause(String queue, String name) {
        return codeq.send(Call.post(path(queue, name) + "/pause", null), Schedule.class);
    }

    /** Continues the runs of a paused schedule. */
    public Schedule resume(String queue, String name) {
        return codeq.send(Call.post(path(queue, name) + "/resume", null), Schedule.class);
    }

    /** Creates the task of a schedule now. */
    public Task run(String queue, String name) {
        return codeq.sendForTask(Call.post(path(queue, name) + "/run", null).once());
    }
}

package codeq.spring;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.Json;
import codeq.NewTask;
import codeq.Schedules.Definition;
import codeq.Schedules.Times;
import java.time.ZoneId;
import java.util.function.UnaryOperator;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.scheduling.annotation.Scheduled;

/**
 * A {@link CodeqSchedule} whose placeholders are resolved.
 *
 * @param times null if the schedule is disabled
 */
record DeclaredSchedule(String queue, String name, Times times, Json.Raw payload) {
    /** Throws a {@link RuntimeException} if an attribute is invalid. The server checks the cron expression. */
    static DeclaredSchedule of(String queue, CodeqSchedule declared, UnaryOperator<String> resolve) {
        var cron = resolve.apply(declared.cron());
        var every = resolve.apply(declared.every());
        if (cron.isEmpty() == every.isEmpty()) {
            throw new IllegalArgumentException("it needs either cron or every");
        } else if (cron.equals(Scheduled.CRON_DISABLED)) {
            return new DeclaredSchedule(queue, resolve.apply(declared.name()), null, null);
        }
        var times = cron.isEmpty()
                ? Times.every(DurationStyle.detectAndParse(every)) : Times.cron(cron, ZoneId.of(resolve.apply(declared.zone())));
        times.missed(declared.missed());
        if (declared.skipOverlap()) {
            times.skipOverlap();
        }
        return new DeclaredSchedule(queue, resolve.apply(declared.name()), times, json(resolve.apply(declared.payload())));
    }

    private static Json.Raw json(String text) {
        try {
            return Json.standard().read(text, Json.Raw.class);
        } catch (Exception invalid) {
            throw new IllegalArgumentException("the payload is not JSON: " + invalid.getMessage(), invalid);
        }
    }

    Definition definition() {
        return new Definition(name, times, NewTask.of(queue, payload));
    }

    /** Sets the schedule. Deletes a disabled one, which would otherwise keep running as an earlier start has set it. */
    void set(Codeq codeq) {
        if (times != null) {
            codeq.schedules().set(name, times, NewTask.of(queue, payload));
            return;
        }
        try {
            codeq.schedules().delete(queue, name);
        } catch (CodeqException failure) {
            if (!failure.code().equals("schedule_not_found")) {
                throw failure;
            }
        }
    }

    @Override
    public String toString() {
        return "the schedule \"" + name + "\" of queue \"" + queue + "\"";
    }
}

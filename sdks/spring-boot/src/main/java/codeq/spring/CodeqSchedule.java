package codeq.spring;

import codeq.Schedules;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Repeatable;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Declares a schedule for the queue of a {@link CodeqHandler}. The cluster creates one task per run, however many instances of
 * the application run. It needs either {@link #cron} or {@link #every}. All texts can contain <code>${placeholders}</code>.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
@Repeatable(CodeqSchedule.List.class)
public @interface CodeqSchedule {
    /** Identifies the schedule within its queue. Without {@code codeq.schedules.owner}, an earlier name remains. */
    String name();

    /** A cron expression with five fields, or with seconds before them. {@code "-"} deletes the schedule. */
    String cron() default "";

    /** The time zone of {@link #cron}. */
    String zone() default "UTC";

    /** The time between two runs, such as {@code 15m} or {@code PT15M}. */
    String every() default "";

    /** The payload of the tasks, as JSON. */
    String payload() default "{}";

    /** What happens to runs that were due during an outage. */
    Schedules.Missed missed() default Schedules.Missed.ONCE;

    /** Whether a run is skipped while the task of the last one has not ended. */
    boolean skipOverlap() default false;

    /** Several schedules of one method. */
    @Documented
    @Retention(RetentionPolicy.RUNTIME)
    @Target(ElementType.METHOD)
    @interface List {
        /** The schedules. */
        CodeqSchedule[] value();
    }
}

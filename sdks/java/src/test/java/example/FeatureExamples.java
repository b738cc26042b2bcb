package example;

import codeq.Codeq;
import codeq.Job;
import codeq.NewBatch;
import codeq.NewTask;
import codeq.Schedules;
import codeq.TaskLogHandler;
import codeq.Worker;
import java.time.ZoneId;
import java.util.List;
import java.util.logging.Logger;

/** The snippets of the README that need a server. {@code ReadmeTest} checks that they are here. */
final class FeatureExamples {
    private FeatureExamples() {}

    static void schedule(Codeq codeq) {
        var mornings = Schedules.Times.cron("0 8 * * *", ZoneId.of("Europe/Berlin"));
        var daily = new Schedules.Definition("daily", mornings, NewTask.of("report", "sales"));
        codeq.worker().schedules("shop", List.of(daily)).handle("report", String.class, kind -> kind).start();
    }

    static void batch(Codeq codeq) {
        codeq.batches().create(new NewBatch()
                .task("transcode", NewTask.of("video", "intro.mp4"))
                .task("publish", NewTask.of("web", "intro.mp4"), "transcode")
                .whenSucceeded(NewTask.of("mail", "you@example.org")));
    }

    static void ship(String order, Job job) throws Exception {
        var receipt = job.step("charge", String.class, () -> charge(order));
        dispatch(order, receipt); // if this fails, the retry does not charge again
    }

    private static String charge(String order) {
        return "receipt for " + order;
    }

    private static void dispatch(String order, String receipt) {
        System.out.println(order + ": " + receipt);
    }

    static void logs() {
        Logger.getLogger("").addHandler(new TaskLogHandler());
    }

    static Worker.Builder hooks(Codeq codeq) {
        var worker = codeq.worker()
                .use((job, next) -> {
                    System.out.println("starting " + job.id());
                    return next.call();
                })
                .onAttempt(attempt -> System.out.println(attempt.outcome() + " " + attempt.error()));
        return worker;
    }
}

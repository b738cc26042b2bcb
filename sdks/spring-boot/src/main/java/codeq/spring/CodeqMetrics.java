package codeq.spring;

import codeq.BatchException;
import codeq.Codeq;
import codeq.Job;
import codeq.JobAttempt;
import codeq.NewTask;
import codeq.Task;
import codeq.Worker;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.LongTaskTimer;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.function.Function;

/** Measures the creations and attempts of this process. The server has the metrics of whole queues. */
final class CodeqMetrics implements CodeqCustomizer, MeterBinder {
    /** The number of queue names in the tags of creations. A producer can name any queue; further ones count as {@code other}. */
    static final int QUEUES_MAX = 100;

    /** Lets the client exist before the application's registry, whose meters may need the client. */
    private final CompositeMeterRegistry meters = new CompositeMeterRegistry();
    private final Set<String> queues = new HashSet<>();

    @Override
    public void bindTo(MeterRegistry registry) {
        meters.add(registry);
    }

    @Override
    public void client(Codeq.Builder client) {
        client.use(this::create);
    }

    @Override
    public void worker(Worker.Builder worker) {
        worker.use(this::handle).onAttempt(this::record);
    }

    private List<Task> create(List<NewTask> tasks, Function<List<NewTask>, List<Task>> next) {
        try {
            var created = next.apply(tasks);
            tasks.forEach(task -> count(task, true));
            return created;
        } catch (BatchException partial) {
            for (int place = 0; place < tasks.size(); place++) {
                count(tasks.get(place), !partial.errors().containsKey(place));
            }
            throw partial;
        } catch (RuntimeException failure) {
            tasks.forEach(task -> count(task, false));
            throw failure;
        }
    }

    private void count(NewTask task, boolean isCreated) {
        Counter.builder("codeq.creations").description("Tasks that this process has tried to create")
                .tag("queue", tagOf(task.queue())).tag("outcome", isCreated ? "created" : "failed").register(meters).increment();
    }

    private synchronized String tagOf(String queue) {
        if (queue != null && queues.size() < QUEUES_MAX) {
            queues.add(queue);
        }
        return queues.contains(queue) ? queue : "other";
    }

    private Object handle(Job job, Callable<Object> next) throws Exception {
        return LongTaskTimer.builder("codeq.handlers.active").description("Handlers that are running")
                .tag("queue", job.task().queue()).register(meters).recordCallable(next);
    }

    private void record(JobAttempt attempt) {
        Timer.builder("codeq.attempts").description("Attempts that have ended, with the time of their handlers")
                .tag("queue", attempt.task().queue()).tag("outcome", attempt.outcome().name().toLowerCase(Locale.ROOT))
                .tag("exception", attempt.error() == null ? "none" : attempt.error().getClass().getSimpleName())
                .register(meters).record(attempt.duration());
    }
}

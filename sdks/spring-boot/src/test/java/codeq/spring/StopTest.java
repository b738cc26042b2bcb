package codeq.spring;

import static codeq.spring.Applications.inMemory;
import static org.assertj.core.api.Assertions.assertThat;

import codeq.NewTask;
import codeq.TaskState;
import codeq.TestCodeq;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;

/** Tests what becomes of a running task when the application stops. */
@Timeout(600)
class StopTest {
    static class Endless {
        final CountDownLatch started = new CountDownLatch(1);

        @CodeqHandler("endless")
        void run() throws InterruptedException {
            started.countDown();
            new CountDownLatch(1).await();
        }
    }

    private static void expectAfterStop(TaskState expected, String... properties) {
        inMemory(Endless.class).withConfiguration(AutoConfigurations.of(LifecycleAutoConfiguration.class))
                .withPropertyValues("codeq.worker.grace=300ms", "spring.lifecycle.timeout-per-shutdown-phase=1ms")
                .withPropertyValues(properties).run(context -> {
                    var task = context.getBean(TestCodeq.class).create(NewTask.of("endless", null).maxAttempts(1));
                    context.getBean(Endless.class).started.await();
                    long begun = System.nanoTime();
                    context.stop();
                    assertThat(Duration.ofNanos(System.nanoTime() - begun)).isGreaterThanOrEqualTo(Duration.ofMillis(300));
                    assertThat(task.refresh().state()).isEqualTo(expected);
                });
    }

    @Test
    void returnsTheTaskAfterItsOwnGrace() {
        expectAfterStop(TaskState.READY);
    }

    @Test
    void countsTheInterruptedAttemptWithTheProperty() {
        expectAfterStop(TaskState.DEAD, "codeq.worker.count-interrupted=true");
    }
}

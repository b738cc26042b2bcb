package codeq.spring;

import static codeq.spring.Applications.LONGEST;
import static codeq.spring.Applications.health;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.Job;
import codeq.Json;
import codeq.TaskState;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Tests with the test server that {@code cargo xtask sdks java} starts. */
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
@Timeout(600)
class ServerTest {
    private final String queue = "spring-" + UUID.randomUUID();

    private ApplicationContextRunner application(Class<?> bean) {
        return Applications.with(bean).withPropertyValues("queue=" + queue, "codeq.health-timeout=1m");
    }

    static class Reports {
        final CompletableFuture<String> first = new CompletableFuture<>();

        @CodeqHandler("${queue}")
        @CodeqSchedule(name = "often", every = "1s", payload = "\"sales\"", skipOverlap = true)
        @CodeqSchedule(name = "yearly", cron = "0 0 8 1 1 ?", zone = "Europe/Berlin", payload = "\"all\"")
        void report(String kind, Job job) {
            first.complete(job.task().scheduleId() + " " + kind);
        }
    }

    @Test
    void schedulesCreateTasksAndADrainedWorkerIsHealthy() {
        application(Reports.class).withPropertyValues("codeq.worker.instance=" + queue).run(context -> {
            var codeq = context.getBean(Codeq.class);
            assertThat(context.getBean(Reports.class).first.get()).isEqualTo("often sales");
            await().atMost(LONGEST).until(() -> context.getBean(ScheduleSetter.class).pending() == 0);
            assertThat(codeq.schedules().get(queue, "often").overlap()).isEqualTo("skip");
            assertThat(codeq.schedules().get(queue, "yearly").timeZone()).isEqualTo("Europe/Berlin");
            codeq.schedules().delete(queue, "often");
            assertThat(health(context).getDetails()).containsEntry("cluster", "healthy").containsEntry("worker", "running");

            codeq.request("POST", "/v1/codeq/workers/" + queue + "/drain", new Json.Raw("{}"), Json.Raw.class);
            await().atMost(LONGEST).until(() -> health(context).getDetails().get("worker").equals("stopped"));
            assertThat(health(context).getStatus()).isEqualTo(Status.UP);
        });
    }

    static class Yearly {
        @CodeqHandler("${queue}")
        @CodeqSchedule(name = "yearly", cron = "${cron}")
        void run() {}
    }

    @Test
    void aDashDisablesASchedule() {
        for (var cron : List.of("-", "@yearly", "-")) {
            application(Yearly.class).withPropertyValues("cron=" + cron).run(context -> {
                var schedules = context.getBean(Codeq.class).schedules();
                await().atMost(LONGEST).until(() -> context.getBean(ScheduleSetter.class).pending() == 0);
                if (cron.equals("-")) {
                    assertThatThrownBy(() -> schedules.get(queue, "yearly")).isInstanceOfSatisfying(
                            CodeqException.class, absent -> assertThat(absent.code()).isEqualTo("schedule_not_found"));
                } else {
                    assertThat(schedules.get(queue, "yearly")).isNotNull();
                }
            });
        }
    }

    static class Slow implements DisposableBean {
        final CountDownLatch started = new CountDownLatch(1);
        final CountDownLatch gate = new CountDownLatch(1);
        volatile boolean isDestroyed;

        @CodeqHandler("${queue}")
        boolean run() throws InterruptedException {
            started.countDown();
            gate.await();
            return isDestroyed;
        }

        @Override
        public void destroy() {
            isDestroyed = true;
        }
    }

    @Test
    void aRunningHandlerEndsBeforeItsBean() {
        application(Slow.class).withPropertyValues("codeq.worker.grace=10m").run(context -> {
            var slow = context.getBean(Slow.class);
            var task = context.getBean(Codeq.class).create(queue, 1);
            slow.started.await();
            var closing = new Thread(context::close);
            closing.start();
            await().atMost(LONGEST).until(() -> closing.getState() == Thread.State.TIMED_WAITING);
            slow.gate.countDown();
            closing.join();
            assertThat(task.refresh().state()).isEqualTo(TaskState.COMPLETED);
            assertThat(task.await(boolean.class)).isFalse();
            assertThat(slow.isDestroyed).isTrue();
        });
    }

    @Test
    void afterTheGraceTheTaskReturnsToItsQueue() {
        application(Slow.class).withPropertyValues("codeq.worker.grace=0s").run(context -> {
            var task = context.getBean(Codeq.class).create(queue, 1);
            context.getBean(Slow.class).started.await();
            context.close();
            assertThat(task.refresh().state()).isEqualTo(TaskState.READY);
            assertThat(task.refresh().attempts()).isZero();
        });
    }
}

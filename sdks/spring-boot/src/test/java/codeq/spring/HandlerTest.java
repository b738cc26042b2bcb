package codeq.spring;

import static codeq.spring.Applications.inMemory;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import codeq.BatchException;
import codeq.Codeq;
import codeq.CodeqException;
import codeq.Job;
import codeq.JobException;
import codeq.Json;
import codeq.NewTask;
import codeq.TaskState;
import codeq.TestCodeq;
import codeq.Worker;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.LazyInitializationBeanFactoryPostProcessor;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.io.ClassPathResource;
import org.springframework.scheduling.annotation.Async;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.json.JsonMapper;

/** Tests handlers, properties and metrics with the client that needs no server. */
@Timeout(600)
class HandlerTest {
    record Line(int unitPrice) {}

    static class Handlers {
        @CodeqHandler("${totals:total}")
        int total(List<Line> lines) {
            return lines.stream().mapToInt(Line::unitPrice).sum();
        }

        @CodeqHandler("flaky")
        String flaky(Job job, String text) throws IOException {
            if (job.attempt() == 1) {
                throw new IOException("not yet");
            }
            return text + job.attempt();
        }

        @CodeqHandler("hopeless")
        void hopeless() {
            throw JobException.fail("never");
        }
    }

    private static int total(Codeq codeq, String queue) {
        return codeq.create(queue, List.of(new Line(3), new Line(4))).await(int.class);
    }

    @Test
    void methodsDecideTheOutcomes() {
        inMemory(Handlers.class).withPropertyValues("totals=sum").run(context -> {
            var codeq = context.getBean(TestCodeq.class);
            assertThat(total(codeq, "sum")).isEqualTo(7);
            assertThat(codeq.create("flaky", "attempt ").await(String.class)).isEqualTo("attempt 2");
            assertThat(codeq.create("hopeless", Map.of()).await().error()).isEqualTo("never");
            assertThat(codeq.create("sum", "no list").await().state()).isEqualTo(TaskState.FAILED);
            assertThat(Applications.health(context).getStatus()).isEqualTo(Status.UP);
        });
    }

    @Test
    void callsPassTheProxyAndTheCustomizers() {
        var proxy = new ProxyFactory(new Handlers());
        proxy.addAdvice((MethodInterceptor) call -> call.proceed() instanceof Integer total ? total * 10 : null);
        var customizer = new CodeqCustomizer() {
            @Override
            public void worker(Worker.Builder worker) {
                worker.use((job, next) -> (int) next.call() + 1);
            }
        };
        inMemory().withBean(Handlers.class, () -> (Handlers) proxy.getProxy()).withBean(CodeqCustomizer.class, () -> customizer)
                .run(context -> assertThat(total(context.getBean(Codeq.class), "total")).isEqualTo(71));
    }

    static class Final {
        @CodeqHandler("a")
        final void run() {}
    }

    @Test
    void aFinalHandlerIsRefusedOnlyOnAProxy() {
        inMemory(Final.class).run(context -> assertThat(context).hasNotFailed());
        inMemory().withBean(Final.class, () -> (Final) new ProxyFactory(new Final()).getProxy()).run(context ->
                assertThat(context).getFailure().hasStackTraceContaining("Final.run: a final method would run on"));
    }

    @Test
    void theMapperOfTheApplicationConvertsPayloads() {
        var jackson3 = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).build();
        var jackson2 = new ObjectMapper().setPropertyNamingStrategy(com.fasterxml.jackson.databind.PropertyNamingStrategies.KEBAB_CASE);
        var older = inMemory(Handlers.class).withBean(ObjectMapper.class, () -> jackson2);
        Map.of("unit-price", older, "unit_price", older.withBean(JsonMapper.class, () -> jackson3)).forEach((member, application) ->
                application.run(context -> {
                    var codeq = context.getBean(TestCodeq.class);
                    assertThat(total(codeq, "total")).isEqualTo(7);
                    assertThat(codeq.tasks("total").get(0).payload(Json.Raw.class).text()).contains(member);
                }));
    }

    @Test
    void aPayloadCanHaveFewerOrMoreMembers() {
        record Options(int days, boolean dry) {}

        inMemory().withBean(JsonMapper.class, () -> JsonMapper.builder().build()).run(context -> {
            var task = context.getBean(TestCodeq.class).create("a", Map.of("days", 90, "later", true));
            assertThat(task.payload(Options.class)).isEqualTo(new Options(90, false));
        });
    }

    @Test
    void worksWithLazyBeansAndWithoutOptionalLibraries() {
        var absent = new FilteredClassLoader("tools.jackson", "com.fasterxml", "io.micrometer.core",
                "org.springframework.boot.health", "org.springframework.boot.actuate", "org.springframework.transaction");
        inMemory(Handlers.class).withClassLoader(absent)
                .withInitializer(context -> context.addBeanFactoryPostProcessor(new LazyInitializationBeanFactoryPostProcessor()))
                .run(context -> {
                    assertThat(context).doesNotHaveBean("codeqHealthIndicator").doesNotHaveBean("codeqMetrics");
                    assertThat(context).doesNotHaveBean("codeqInterruptionRollback");
                    assertThat(total(context.getBean(Codeq.class), "total")).isEqualTo(7);
                });
    }

    static class Task implements Runnable {
        @Override
        @CodeqHandler("a")
        public void run() {}
    }

    static class LazyBeans {
        @Bean
        @Lazy
        Runnable hidden() {
            return new Task();
        }

        @Bean
        @Lazy
        Handlers visible() {
            return new Handlers();
        }

        @Bean
        @Lazy(false)
        Runnable eager() {
            return () -> {};
        }
    }

    @Test
    @ExtendWith(OutputCaptureExtension.class)
    void aLazyBeanOfAnInterfaceTypeCausesAWarning(CapturedOutput output) {
        var lazy = new LazyInitializationBeanFactoryPostProcessor();
        inMemory(LazyBeans.class).withInitializer(context -> context.addBeanFactoryPostProcessor(lazy)).run(context -> {
            assertThat(output).contains("cannot look for handlers in the beans [hidden]");
            assertThat(context.getBeanFactory().containsSingleton("hidden")).isFalse();
            assertThat(total(context.getBean(Codeq.class), "total")).isEqualTo(7);
        });
    }

    @Test
    void propertiesSelectWhatRuns() {
        inMemory(Handlers.class).withPropertyValues("codeq.worker.enabled=false", "management.health.codeq.enabled=false").run(context -> {
            assertThat(context.getBean(CodeqWorker.class).current()).isEmpty();
            assertThat(context).doesNotHaveBean("codeqHealthIndicator");
        });
        inMemory(Handlers.class).withPropertyValues("codeq.worker.queues=total").run(context -> {
            var codeq = context.getBean(TestCodeq.class);
            var other = codeq.create("hopeless", 1);
            assertThat(total(codeq, "total")).isEqualTo(7);
            assertThat(other.refresh().state()).isEqualTo(TaskState.READY);
        });
    }

    @Test
    void theWorkerRestartsWithTheContext() {
        inMemory(Handlers.class).run(context -> {
            context.stop();
            assertThat(context.getBean(CodeqWorker.class).isRunning()).isFalse();
            context.start();
            assertThat(total(context.getBean(Codeq.class), "total")).isEqualTo(7);
        });
    }

    @Test
    void metricsCountCreationsAndAttempts() {
        inMemory(Handlers.class).run(context -> {
            var registry = new SimpleMeterRegistry();
            context.getBeansOfType(MeterBinder.class).values().forEach(binder -> binder.bindTo(registry));
            var codeq = context.getBean(Codeq.class);
            codeq.create("flaky", "").await();
            context.stop();
            assertThat(registry.get("codeq.attempts").tags("outcome", "retried", "exception", "IOException").timer().count()).isOne();
            assertThat(registry.get("codeq.attempts").tags("queue", "flaky", "outcome", "completed").timer().count()).isOne();
            assertThat(registry.get("codeq.handlers.active").longTaskTimer().activeTasks()).isZero();
            assertThat(registry.get("codeq.handlers.overdue").gauge().value()).isZero();

            var invalid = NewTask.of("two words", 1);
            assertThatThrownBy(() -> codeq.create(invalid)).isInstanceOf(CodeqException.class);
            assertThatThrownBy(() -> codeq.createMany(List.of(NewTask.of("flaky", ""), invalid))).isInstanceOf(BatchException.class);
            assertThat(registry.get("codeq.creations").tags("queue", "flaky", "outcome", "created").counter().count()).isEqualTo(2);
            assertThat(registry.get("codeq.creations").tags("outcome", "failed").counter().count()).isEqualTo(2);
            for (int number = 0; number < CodeqMetrics.QUEUES_MAX; number++) {
                codeq.create("queue" + number, 1);
            }
            assertThat(registry.get("codeq.creations").tags("queue", "other").counter().count()).isEqualTo(2);
        });
    }

    static class TwoPayloads {
        @CodeqHandler("a")
        void run(String first, String second) {}
    }

    static class Later {
        @CodeqHandler("a")
        CompletableFuture<String> run() {
            return new CompletableFuture<>();
        }
    }

    static class Elsewhere {
        @Async
        @CodeqHandler("a")
        void run() {}
    }

    static class Twin {
        @CodeqHandler("flaky")
        void run() {}
    }

    static class NoQueue {
        @CodeqSchedule(name = "a", every = "1h")
        void run() {}
    }

    static class Scheduled {
        @CodeqHandler("a")
        @CodeqSchedule(name = "first", every = "1h")
        @CodeqSchedule(name = "${second:second}", every = "${every:1h}", payload = "${payload:1}")
        void run() {}
    }

    @Test
    void mistakesStopTheStart() {
        Map.of(
                "at most one payload", inMemory(TwoPayloads.class),
                "would complete before its work", inMemory(Later.class),
                "without @Async", inMemory(Elsewhere.class),
                "already has the handler", inMemory(Handlers.class, Twin.class),
                "needs @CodeqHandler", inMemory(NoQueue.class),
                "either cron or every", inMemory(Scheduled.class).withPropertyValues("every="),
                "the payload is not JSON", inMemory(Scheduled.class).withPropertyValues("payload=daily"),
                "has this name", inMemory(Scheduled.class).withPropertyValues("second=first"),
                "codeq.worker.queues names \"b\"", inMemory(Scheduled.class).withPropertyValues("codeq.worker.queues=b"),
                "invalid number of slots", inMemory(Scheduled.class).withPropertyValues("codeq.worker.slots=0"))
                .forEach((text, application) -> application.run(context -> assertThat(context).getFailure().hasStackTraceContaining(text)));
    }

    @Test
    void propertiesHaveMetadata() throws IOException {
        var metadata = new ClassPathResource("META-INF/spring-configuration-metadata.json").getContentAsString(StandardCharsets.UTF_8);
        assertThat(metadata).contains("codeq.worker.max-overdue", "Number of tasks that run at the same time", "codeq.in-memory");
        assertThat(metadata).contains("codeq.worker-token-file", "Token with which the worker claims tasks");
    }
}

package codeq.spring;

import codeq.Codeq;
import codeq.Json;
import codeq.TestCodeq;
import codeq.Worker;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.Optional;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.util.StringUtils;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.json.JsonMapper;

/** Defines the beans of the starter. A {@link Codeq} or {@link Json} bean of the application replaces the one here. */
@AutoConfiguration(afterName = {
    "org.springframework.boot.autoconfigure.jackson.JacksonAutoConfiguration",
    "org.springframework.boot.jackson.autoconfigure.JacksonAutoConfiguration",
    "org.springframework.boot.jackson2.autoconfigure.Jackson2AutoConfiguration"})
@EnableConfigurationProperties(CodeqProperties.class)
public final class CodeqAutoConfiguration {
    CodeqAutoConfiguration() {}

    /** The client with the worker's token. It is no {@link Codeq} bean, so the application injects the producer's. */
    record WorkerClient(Codeq codeq) implements AutoCloseable {
        @Override
        public void close() {
            codeq.close();
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnMissingBean(Codeq.class)
    @ConditionalOnBooleanProperty(name = "codeq.in-memory", havingValue = false, matchIfMissing = true)
    static class Clients {
        @Bean
        Codeq codeq(
                CodeqProperties properties, ObjectProvider<Json> json, ObjectProvider<CodeqCustomizer> customizers,
                Environment environment) {
            TlsStores.check(environment);
            return builder(properties, json, customizers).connect();
        }

        /** Sets the token after the customizers, because a token that they set is the producer's. */
        @Bean
        WorkerClient codeqWorkerClient(
                Codeq codeq, CodeqProperties properties, ObjectProvider<Json> json,
                ObjectProvider<CodeqCustomizer> customizers) {
            boolean hasToken = StringUtils.hasText(properties.workerToken());
            // A test can replace the bean `codeq` after the conditions are evaluated.
            if (codeq instanceof TestCodeq || !hasToken && properties.workerTokenFile() == null) {
                return new WorkerClient(codeq);
            }
            var builder = builder(properties, json, customizers);
            return new WorkerClient(hasToken
                    ? builder.token(properties.workerToken()).connect()
                    : builder.tokenFile(properties.workerTokenFile()).connect());
        }
    }

    @Bean
    @ConditionalOnMissingBean(Codeq.class)
    @ConditionalOnBooleanProperty("codeq.in-memory")
    TestCodeq codeqInMemory(CodeqProperties properties, ObjectProvider<Json> json, ObjectProvider<CodeqCustomizer> customizers) {
        return builder(properties, json, customizers).inMemory();
    }

    private static Codeq.Builder builder(
            CodeqProperties properties, ObjectProvider<Json> json, ObjectProvider<CodeqCustomizer> customizers) {
        var builder = Codeq.builder();
        Optional.ofNullable(properties.endpoints()).ifPresent(urls -> builder.endpoints(urls.toArray(String[]::new)));
        Optional.ofNullable(properties.tokenFile()).ifPresent(builder::tokenFile);
        Optional.ofNullable(properties.token()).filter(StringUtils::hasText).ifPresent(builder::token);
        Optional.ofNullable(properties.retryFor()).ifPresent(builder::retryFor);
        json.ifAvailable(builder::json);
        customizers.orderedStream().forEach(customizer -> customizer.client(builder));
        return builder;
    }

    @Bean
    Declarations codeqDeclarations(ConfigurableListableBeanFactory beans, Environment environment) {
        return new Declarations(beans, environment::resolveRequiredPlaceholders);
    }

    @Bean
    CodeqWorker codeqWorker(
            Codeq codeq, ObjectProvider<WorkerClient> workerClient, CodeqProperties properties,
            Declarations declarations, ObjectProvider<CodeqCustomizer> customizers) {
        var client = workerClient.getIfAvailable(() -> new WorkerClient(codeq)).codeq();
        return new CodeqWorker(client, properties.worker(), declarations, customizers.orderedStream().toList());
    }

    @Bean
    ScheduleSetter codeqScheduleSetter(Codeq codeq, CodeqProperties properties, Declarations declarations) {
        return new ScheduleSetter(codeq, declarations, properties.schedules());
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(JsonMapper.class)
    static class Jackson3 {
        @Bean
        @ConditionalOnMissingBean
        @ConditionalOnBean(JsonMapper.class)
        Json codeqJson(JsonMapper mapper) {
            // Otherwise a primitive that is added to a record would fail all waiting tasks.
            var reader = mapper.reader().without(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES);
            return Json.ofGeneric(
                    mapper::writeValueAsString,
                    (text, type) -> reader.forType(mapper.constructType(type)).readValue(text));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(ObjectMapper.class)
    static class Jackson2 {
        @Bean
        @ConditionalOnMissingBean(value = Json.class, type = "tools.jackson.databind.json.JsonMapper")
        @ConditionalOnBean(ObjectMapper.class)
        Json codeqJackson2Json(ObjectMapper mapper) {
            return Json.ofGeneric(mapper::writeValueAsString, (text, type) -> mapper.readValue(text, mapper.constructType(type)));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(TransactionInterceptor.class)
    static class Transactions {
        @Bean
        static InterruptionRollback codeqInterruptionRollback() {
            return new InterruptionRollback();
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    static class Health4 {
        @Bean
        @ConditionalOnEnabledHealthIndicator("codeq")
        @ConditionalOnMissingBean(name = "codeqHealthIndicator")
        HealthIndicator codeqHealthIndicator(Codeq codeq, CodeqProperties properties, CodeqWorker worker, ScheduleSetter schedules) {
            var check = new HealthCheck(codeq, properties.healthTimeout(), worker, schedules);
            return () -> check.run((status, details) -> Health.status(status).withDetails(details).build());
        }
    }

    /** Spring Boot 3 has the same types in other packages. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(org.springframework.boot.actuate.health.HealthIndicator.class)
    @ConditionalOnMissingClass("org.springframework.boot.health.contributor.HealthIndicator")
    static class Health3 {
        @Bean
        @ConditionalOnExpression("${management.health.codeq.enabled:${management.health.defaults.enabled:true}}")
        @ConditionalOnMissingBean(name = "codeqHealthIndicator")
        org.springframework.boot.actuate.health.HealthIndicator codeqHealthIndicator(
                Codeq codeq, CodeqProperties properties, CodeqWorker worker, ScheduleSetter schedules) {
            var check = new HealthCheck(codeq, properties.healthTimeout(), worker, schedules);
            return () -> check.run((status, details) ->
                    org.springframework.boot.actuate.health.Health.status(status).withDetails(details).build());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(MeterBinder.class)
    static class Metrics {
        @Bean
        CodeqMetrics codeqMetrics() {
            return new CodeqMetrics();
        }

        @Bean
        MeterBinder codeqOverdueMetric(CodeqWorker worker) {
            return registry -> Gauge.builder("codeq.handlers.overdue", () -> worker.current().map(Worker::overdue).orElse(0))
                    .description("Handlers that still run after their time limit").register(registry);
        }
    }
}

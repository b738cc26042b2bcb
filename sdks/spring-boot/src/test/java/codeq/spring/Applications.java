package codeq.spring;

import java.time.Duration;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;

/** Builds the applications of the tests. */
final class Applications {
    static final Duration LONGEST = Duration.ofMinutes(2);

    private Applications() {}

    static ApplicationContextRunner with(Class<?>... beans) {
        return new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(CodeqAutoConfiguration.class)).withUserConfiguration(beans);
    }

    static ApplicationContextRunner inMemory(Class<?>... beans) {
        return with(beans).withPropertyValues("codeq.in-memory=true");
    }

    static Health health(ApplicationContext context) {
        return context.getBean("codeqHealthIndicator", HealthIndicator.class).health();
    }
}

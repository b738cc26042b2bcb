package codeq.spring;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.UnaryOperator;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.annotation.AnnotatedBeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Finds the handlers and schedules of all beans. An invalid one stops the start of the application, also of one without a worker. */
final class Declarations implements SmartInitializingSingleton {
    private static final String SPRING = "org.springframework.";

    private final ConfigurableListableBeanFactory beans;
    private final UnaryOperator<String> resolve;
    private final Map<String, HandlerMethod> handlers = new TreeMap<>();
    private final List<DeclaredSchedule> schedules = new ArrayList<>();

    /** {@code resolve} replaces the placeholders in a text. */
    Declarations(ConfigurableListableBeanFactory beans, UnaryOperator<String> resolve) {
        this.beans = beans;
        this.resolve = resolve;
    }

    /** Returns the handlers by queue. */
    Map<String, HandlerMethod> handlers() {
        return handlers;
    }

    List<DeclaredSchedule> schedules() {
        return schedules;
    }

    @Override
    public void afterSingletonsInstantiated() {
        var unknown = new ArrayList<String>();
        for (var name : beans.getBeanNamesForType(Object.class)) {
            var type = ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
            // Spring's own beans have no handlers, and some of their methods name classes that are absent.
            if (type != null && !type.getName().startsWith(SPRING)) {
                var owner = ClassUtils.getUserClass(type);
                var methods = annotatedMethods(owner);
                methods.forEach(method -> add(name, owner, method));
                if (methods.isEmpty() && hasUnknownClass(name, owner)) {
                    unknown.add(name);
                }
            }
        }
        if (!unknown.isEmpty()) {
            CodeqWorker.LOG.warn("cannot look for handlers in the beans " + unknown + ", which are not created yet;"
                    + " if one has a handler, declare its class as the return type of its @Bean method");
        }
    }

    /** Only creating such a bean would show its class, and the application has asked not to create it at the start. */
    private boolean hasUnknownClass(String bean, Class<?> declared) {
        if (!declared.isInterface() || beans.containsSingleton(bean)
                || !(beans.getBeanDefinition(bean) instanceof AnnotatedBeanDefinition definition)) {
            return false;
        }
        var factory = definition.getFactoryMethodMetadata();
        return factory != null && !factory.getDeclaringClassName().startsWith(SPRING)
                && !factory.getDeclaringClassName().startsWith(CodeqAutoConfiguration.class.getName());
    }

    private static Set<Method> annotatedMethods(Class<?> owner) {
        ReflectionUtils.MethodFilter isAnnotated =
                method -> AnnotatedElementUtils.hasAnnotation(method, CodeqHandler.class) || !schedulesOf(method).isEmpty();
        try {
            return MethodIntrospector.selectMethods(owner, isAnnotated);
        } catch (IllegalStateException | LinkageError unreadable) {
            CodeqWorker.LOG.debug("cannot look for handlers in " + owner.getName(), unreadable);
            return Set.of();
        }
    }

    private static Set<CodeqSchedule> schedulesOf(Method method) {
        return AnnotatedElementUtils.findMergedRepeatableAnnotations(method, CodeqSchedule.class);
    }

    private void add(String bean, Class<?> owner, Method method) {
        var declared = AnnotatedElementUtils.findMergedAnnotation(method, CodeqHandler.class);
        if (declared == null) {
            throw HandlerMethod.invalid(method, "@CodeqSchedule needs @CodeqHandler, which names the queue");
        }
        var queue = resolve.apply(declared.value());
        var other = handlers.putIfAbsent(queue, new HandlerMethod(queue, owner, method, () -> beans.getBean(bean)));
        if (other != null) {
            throw HandlerMethod.invalid(method, "queue \"" + queue + "\" already has the handler " + HandlerMethod.nameOf(other.method()));
        }
        for (var annotation : schedulesOf(method)) {
            try {
                add(DeclaredSchedule.of(queue, annotation, resolve));
            } catch (RuntimeException invalid) {
                throw HandlerMethod.invalid(method, "schedule \"" + annotation.name() + "\": " + invalid.getMessage());
            }
        }
    }

    private void add(DeclaredSchedule schedule) {
        if (schedules.stream().anyMatch(other -> other.queue().equals(schedule.queue()) && other.name().equals(schedule.name()))) {
            throw new IllegalArgumentException("another schedule of the queue has this name");
        }
        schedules.add(schedule);
    }
}

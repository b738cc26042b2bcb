package codeq.spring;

import codeq.Job;
import codeq.Json;
import codeq.JsonType;
import codeq.Worker;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;

/**
 * A method with {@link CodeqHandler}.
 *
 * @param owner the class of the bean, without its proxy
 */
record HandlerMethod(String queue, Class<?> owner, Method method, Supplier<Object> bean) {
    private static final ThreadLocal<Attempt> RUNNING = new ThreadLocal<>();

    private record Attempt(Method method, Job job) {}

    HandlerMethod {
        var returned = method.getReturnType();
        if (Arrays.stream(method.getParameterTypes()).filter(type -> type != Job.class).count() > 1) {
            throw invalid(method, "a handler takes at most one payload and a Job");
        } else if (Future.class.isAssignableFrom(returned) || CompletionStage.class.isAssignableFrom(returned)
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(returned) != null
                || AnnotatedElementUtils.hasAnnotation(method, Async.class) || AnnotatedElementUtils.hasAnnotation(owner, Async.class)) {
            throw invalid(method, "the task would complete before its work; wait for the work in the method, without @Async");
        }
    }

    /** Returns the error that stops the start of the application. */
    static IllegalStateException invalid(Method method, String reason) {
        return new IllegalStateException("invalid handler " + nameOf(method) + ": " + reason);
    }

    static String nameOf(Method method) {
        return method.getDeclaringClass().getName() + "." + method.getName();
    }

    /** Returns whether this thread runs an attempt with the handler {@code method} that the worker has interrupted. */
    static boolean isInterrupted(Method method) {
        var attempt = RUNNING.get();
        return attempt != null && attempt.method().equals(method) && attempt.job().isCancelled();
    }

    void addTo(Worker.Builder worker) {
        // A method that the proxy lacks is an error now, not in each attempt.
        var instance = bean.get();
        var invocable = AopUtils.selectInvocableMethod(method, instance.getClass());
        int modifiers = invocable.getModifiers();
        if (AopUtils.isCglibProxy(instance) && Modifier.isFinal(modifiers) && !Modifier.isStatic(modifiers)) {
            throw invalid(method, "a final method would run on the bean's proxy, whose fields are null; remove final");
        }
        ReflectionUtils.makeAccessible(invocable);
        worker.handle(queue, JsonType.of(payloadType()), (payload, job) -> invoke(invocable, payload, job));
    }

    private Type payloadType() {
        return Arrays.stream(method.getGenericParameterTypes()).filter(type -> type != Job.class).findFirst()
                .map(type -> GenericTypeResolver.resolveType(type, owner)).orElse(Json.Raw.class);
    }

    private Object invoke(Method invocable, Object payload, Job job) throws Exception {
        var arguments = Arrays.stream(method.getParameterTypes()).map(type -> type == Job.class ? job : payload).toArray();
        RUNNING.set(new Attempt(method, job));
        try {
            return invocable.invoke(bean.get(), arguments);
        } catch (InvocationTargetException wrapper) {
            ReflectionUtils.rethrowException(wrapper.getCause());
            throw wrapper;
        } finally {
            RUNNING.remove();
        }
    }
}

package codeq.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes a method of a bean the handler of a queue.
 *
 * <p>The method can take the payload, a {@link codeq.Job}, or both. Its return value is the result of the task. An exception
 * causes a retry; see {@link codeq.JobException} for other outcomes. The worker calls it through the bean's proxy, so
 * {@code @Transactional} applies.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface CodeqHandler {
    /** The name of the queue. It can contain <code>${placeholders}</code>. */
    String value();
}

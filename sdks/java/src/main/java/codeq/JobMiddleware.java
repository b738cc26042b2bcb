package codeq;

import java.util.concurrent.Callable;

/** Wraps the handlers of a worker, for example in a span or a transaction. It runs on the thread of the handler. */
@FunctionalInterface
public interface JobMiddleware {
    /** Returns the result of the task. {@code next} runs the inner middleware and the handler. */
    Object handle(Job job, Callable<Object> next) throws Exception;
}

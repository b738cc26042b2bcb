package codeq;

import java.util.List;
import java.util.function.Function;

/** Wraps each call of {@link Codeq#create} and {@link Codeq#createMany}, with all its retries. */
@FunctionalInterface
public interface CreateMiddleware {
    /**
     * Returns what {@code next} returns for the tasks. It can change the tasks before, or refuse them with an
     * exception.
     */
    List<Task> create(List<NewTask> tasks, Function<List<NewTask>, List<Task>> next);
}

package codeq.spring;

import codeq.Codeq;
import codeq.Worker;

/** A bean that sets options which have no property, such as middleware or a source of tokens. It overrides the properties. */
public interface CodeqCustomizer {
    /** Changes the options of the client. With {@code codeq.worker-token}, also those of the worker's client. */
    default void client(Codeq.Builder client) {}

    /** Changes the options of the worker, each time before it starts. */
    default void worker(Worker.Builder worker) {}
}

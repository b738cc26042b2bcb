package codeq.spring;

import codeq.Codeq;
import codeq.Worker;

/** A bean that sets options which have no property, such as middleware or a source of tokens. It overrides the properties. */
public interface CodeqCustomizer {
    /** Changes the options of the client. */
    default void client(Codeq.Builder client) {}

    /** Changes the options of the worker, each time before it starts. */
    default void worker(Worker.Builder worker) {}
}

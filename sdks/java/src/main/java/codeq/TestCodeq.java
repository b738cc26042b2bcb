package codeq;

import java.util.List;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A client for tests, which needs no server; see {@link Codeq#inMemory()}.
 *
 * <pre>{@code
 * try (var codeq = Codeq.inMemory()) {
 *     codeq.worker().consume("mail", Mail.class, mail -> send(mail)).start();
 *     signUp(codeq, "you@example.org");
 *     codeq.awaitIdle();
 *     assertEquals(TaskState.COMPLETED, codeq.tasks("mail").get(0).state());
 * }
 * }</pre>
 */
public final class TestCodeq extends Codeq {
    private final MemoryServer server;

    TestCodeq(MemoryServer server, Client client, Options options) {
        super(client, options, null, ConcurrentHashMap.newKeySet());
        this.server = server;
    }

    /** Returns the tasks of a queue with their results, in the order of their creation. */
    public List<Task> tasks(String queue) {
        return server.tasks(queue).stream().map(ended -> new Task(this, ended)).toList();
    }

    /** Waits until the workers have nothing to do: none of them processes a task, and no task waits in their queues. */
    public void awaitIdle() throws InterruptedException {
        server.awaitIdle();
    }
}

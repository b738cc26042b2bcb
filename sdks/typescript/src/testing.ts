/**
 * Tests of applications. `TestServer` starts the real server. `TestCodeq` is the test mode, which needs none: tasks are
 * kept in memory, pass through JSON as usual, and start without delays and backoff.
 *
 * ```ts
 * const codeq = new TestCodeq();
 * codeq.worker({ mail: async ({ to }: { to: string }) => ({ sent: to }) });
 * await signUp(codeq, "you@example.org");
 * await codeq.idle();
 * assert.equal(codeq.tasks("mail")[0]?.state, "COMPLETED");
 * await codeq.close();
 * ```
 */
import { Codeq, type CodeqOptions } from "./client.js";
import type { Handler, Handlers } from "./handlers.js";
import { MemoryServer } from "./memory.js";
import { MemoryWarnings } from "./memory-warnings.js";
import { Task } from "./task.js";

export { TestServer, type TestServerOptions } from "./test-server.js";

/** A client whose tasks are kept in this process. It warns once of each option that it ignores. */
export class TestCodeq<H extends { [Queue in keyof H]: Handler } = Handlers> extends Codeq<H> {
  readonly #server: MemoryServer;

  constructor(options: Pick<CodeqOptions, "retryMs" | "bigints" | "strictJson" | "onWarning"> = {}) {
    const server = new MemoryServer(new MemoryWarnings(options.onWarning));
    super({ ...options, token: "" }, [server]);
    this.#server = server;
  }

  /** Returns the tasks of a queue, or of all queues, in the order of their creation. */
  tasks(queue?: keyof H & string): Task[] {
    return this.#server.list(queue).map((record) => new Task(this, record));
  }

  /** Waits until no handler runs and no task is ready for one. */
  idle(): Promise<void> {
    return this.#server.idle();
  }
}

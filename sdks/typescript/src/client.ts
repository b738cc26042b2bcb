/** The client: settings, producers and access to every route. */
import { type Call, Calls, type Token } from "./calls.js";
import { type Endpoint, HttpEndpoint, type Tls } from "./connection.js";
import { checkNumber, type Draft, draft, post } from "./creation.js";
import { Creator } from "./creator.js";
import { CodeqError, CreateManyError, TaskError } from "./errors.js";
import type { Handler, Handlers, PayloadOf, ResultOf } from "./handlers.js";
import { type CancelOptions, type CreateOptions, type ResultOptions, type State, Task, type TaskRecord } from "./task.js";
import { Worker, type WorkerOptions } from "./worker.js";

/** Options of the client. */
export interface CodeqOptions {
  /** URLs of the servers of one cluster. Default: `CODEQ_ENDPOINTS`, separated by commas, or `http://localhost:8080`. */
  endpoints?: string | readonly string[];
  /** The token, or a function that returns the current one. Default: `CODEQ_TOKEN`. */
  token?: Token;
  /** Certificates for `https://` endpoints. */
  tls?: Tls;
  /** Time limit for the answer to a request, in addition to the time that the request asks the server to wait. Default: 15 000. */
  timeoutMs?: number;
  /** How long a call is repeated while no server accepts it. Default: 30 000. */
  retryMs?: number;
}

/** Longest time that a server waits for a result. */
const RESULT_WAIT_MAX_MS = 60_000;

interface Ended {
  task: TaskRecord;
  result: { status: string; result?: unknown; error?: string };
}

/**
 * A client of a codeq cluster. `H` is the type of the handlers, for example `typeof handlers`. It gives `create` and `result` their types:
 *
 * ```ts
 * const codeq = new Codeq<{ mail: (mail: { to: string }) => { sent: boolean } }>();
 * ```
 */
export class Codeq<H extends { [Queue in keyof H]: Handler } = Handlers> {
  readonly #calls: Calls;
  readonly #creator: Creator;
  readonly #workers = new Set<Worker>();

  /** `servers` replaces the connections, for the test mode. */
  constructor(options: CodeqOptions = {}, servers?: readonly Endpoint[]) {
    const { token = process.env.CODEQ_TOKEN?.trim(), timeoutMs = 15_000, retryMs = 30_000 } = options;
    if (typeof token === "string" && /[^\x21-\x7e]/.test(token)) {
      throw new CodeqError("invalid_field", "the token has a character that no header can contain", { field: "token" });
    }
    checkNumber("timeoutMs", timeoutMs, 1);
    checkNumber("retryMs", retryMs, 0);
    this.#calls = new Calls(servers ?? connect(options), token === "" ? undefined : token, timeoutMs, retryMs);
    this.#creator = new Creator(this.#calls);
  }

  /** Creates a task. The payload can be any JSON value. `retryMs` replaces the setting of the client. */
  async create<Queue extends keyof H & string>(
    queue: Queue,
    payload: PayloadOf<H[Queue]>,
    options: CreateOptions & { retryMs?: number } = {},
  ): Promise<Task<ResultOf<H[Queue]>>> {
    const creation = await this.#creator.create(draft(queue, payload, options), options.retryMs);
    if ("error" in creation) throw creation.error;
    return new Task(this, creation.task, creation.isReplayed);
  }

  /**
   * Creates many tasks, in as few requests as possible, and returns them in the order of the payloads. `options` can be a function that
   * returns the options of each task. Throws a `CreateManyError`, which has the created tasks, if some were not created.
   */
  async createMany<Queue extends keyof H & string>(
    queue: Queue,
    payloads: readonly PayloadOf<H[Queue]>[],
    options: CreateOptions | ((payload: PayloadOf<H[Queue]>, index: number) => CreateOptions) = {},
  ): Promise<Task<ResultOf<H[Queue]>>[]> {
    const failures: (CodeqError | null)[] = payloads.map(() => null);
    const tasks: (Task<ResultOf<H[Queue]>> | null)[] = payloads.map(() => null);
    const bodies = new Map<number, Draft>();
    for (const [place, payload] of payloads.entries()) {
      try {
        bodies.set(place, draft(queue, payload, typeof options === "function" ? options(payload, place) : options));
      } catch (error) {
        if (!(error instanceof CodeqError)) throw error;
        failures[place] = error;
      }
    }
    const creations = await this.#creator.createAll([...bodies.values()]);
    for (const [index, place] of [...bodies.keys()].entries()) {
      const creation = creations[index];
      if (creation && "task" in creation) tasks[place] = new Task(this, creation.task, creation.isReplayed);
      else if (creation) failures[place] = creation.error;
    }
    const created = tasks.filter((task) => task !== null);
    if (created.length < tasks.length) throw new CreateManyError(tasks, failures);
    return created;
  }

  /** Returns the task `id`. Fails with the code `task_not_found` if it does not exist. */
  async task(id: string): Promise<Task> {
    return new Task(this, await this.request<TaskRecord>("GET", `/v1/codeq/tasks/${encodeURIComponent(id)}`));
  }

  /** Waits for the end of the task `id` and returns its result. Throws a `TaskError` if the task did not complete. */
  async result(id: string, options: ResultOptions = {}): Promise<unknown> {
    const { timeoutMs = Infinity, signal } = options;
    checkNumber("timeoutMs", timeoutMs, 0);
    const end = performance.now() + timeoutMs;
    for (;;) {
      const left = Math.max(end - performance.now(), 0);
      const waitMs = Math.min(left, RESULT_WAIT_MAX_MS);
      const path = `/v1/codeq/tasks/${encodeURIComponent(id)}/result?waitSeconds=${(waitMs / 1000).toFixed(3)}`;
      try {
        // An outage may begin at the end of the wait.
        const retryMs = Math.min(left, waitMs + this.#calls.retryMs);
        const { body } = await this.#calls.call<Ended>({ method: "GET", path, isIdempotent: true, waitMs, retryMs, signal });
        if (body.result.status === "COMPLETED") return body.result.result;
        throw new TaskError(id, body.task.state, body.result.error ?? body.task.error ?? "");
      } catch (error) {
        const isOpen = error instanceof CodeqError && error.code === "result_not_found";
        if (!isOpen || performance.now() >= end) throw error;
      }
    }
  }

  /** Cancels the task `id` and returns its new state: `CANCELLED`, or `LEASED` while its worker is asked to stop. */
  async cancel(id: string, options: CancelOptions = {}): Promise<State> {
    const body = JSON.stringify({ reason: options.reason, force: options.force });
    const { body: task } = await this.#calls.call<TaskRecord>(post(`/v1/codeq/tasks/${encodeURIComponent(id)}/cancel`, body));
    return task.state;
  }

  /**
   * Starts a worker with a handler for each queue. It runs until `stop` or `close` is called.
   *
   * ```ts
   * const worker = codeq.worker({ mail: async ({ to }: { to: string }) => ({ sent: to }) }, { concurrency: 20 });
   * ```
   */
  worker(handlers: { [Queue in keyof H]?: H[Queue] }, options: WorkerOptions = {}): Worker {
    const worker = new Worker(this.#calls, handlers as Handlers, options);
    this.#workers.add(worker);
    const forget = (): unknown => this.#workers.delete(worker);
    worker.finished.then(forget, forget);
    return worker;
  }

  /**
   * Calls a route that has no method here, and returns the JSON answer. `path` begins with a slash. The client repeats a `GET` request after
   * a lost answer, and other requests only if they certainly had no effect.
   */
  async request<Body = unknown>(method: Call["method"], path: string, body?: unknown): Promise<Body> {
    const text = body === undefined ? undefined : JSON.stringify(body);
    return (await this.#calls.call<Body>({ method, path, body: text, isIdempotent: method === "GET" })).body;
  }

  /** Stops the workers of this client and closes its connections. */
  async close(): Promise<void> {
    await Promise.allSettled([...this.#workers].map((worker) => worker.stop()));
    this.#calls.close();
  }

  /** The same as `close`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function connect({ endpoints, tls }: CodeqOptions): readonly Endpoint[] {
  const given = endpoints ?? process.env.CODEQ_ENDPOINTS ?? "http://localhost:8080";
  const urls = (typeof given === "string" ? given.split(",") : given).map((url) => url.trim()).filter((url) => url !== "");
  if (urls.length === 0) {
    throw new CodeqError("invalid_field", "there is no endpoint; pass at least one URL", { field: "endpoints" });
  }
  return urls.map((url) => new HttpEndpoint(url, tls));
}

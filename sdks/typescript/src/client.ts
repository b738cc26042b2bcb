/** The client: settings, producers and access to every route. */
import { Artifacts } from "./api/artifacts.js";
import { Batches } from "./api/batches.js";
import { type BulkRedriveOptions, DeadLetters, type RedriveOptions } from "./api/dead-letters.js";
import { type EventOptions, events, type HistoryEntry, type StreamEvent } from "./api/events.js";
import { CURRENT, filterBody, filterQuery, type TaskFilter } from "./api/filter.js";
import type { TaskLogs } from "./api/logs.js";
import { type Operation, type OperationOptions, Operations } from "./api/operations.js";
import { Queues } from "./api/queues.js";
import { Quotas } from "./api/quotas.js";
import type { ListOptions } from "./api/list-options.js";
import { pathOf, Routes } from "./api/routes.js";
import { Schedules } from "./api/schedules.js";
import { Webhooks } from "./api/webhooks.js";
import { Calls } from "./calls.js";
import { checkNames, checkNumber, seconds } from "./checks.js";
import { type Draft, draft, type NewTask, taskFields, withPayload } from "./creation.js";
import { Creator } from "./creator.js";
import type { Endpoint } from "./endpoint.js";
import { CodeqError, CreateManyError } from "./errors.js";
import type { Handler, Handlers, PassedPayload, PayloadFor, ResultOf } from "./handlers.js";
import { HttpEndpoint } from "./http/server.js";
import type { Tls } from "./http/sockets.js";
import { aroundCreate, type Middleware } from "./middleware.js";
import { Results } from "./results.js";
import {
  type CancelOptions,
  type CreateOptions,
  type ResultOptions,
  type State,
  Task,
  type TaskChanges,
  taskPath,
  type TaskRecord,
  type WaitingTask,
} from "./task.js";
import { type Token, tokenOf } from "./token.js";
import { type Warning, warnOnce } from "./warnings.js";
import type { WorkerOptions } from "./worker/options.js";
import { Worker } from "./worker/worker.js";

/** Options of the client. */
export interface CodeqOptions {
  /** URLs of the servers of one cluster. Default: `CODEQ_ENDPOINTS`, separated by commas, or `http://localhost:8080`. */
  endpoints?: string | readonly string[];
  /** The token, or a function that returns the current one. Default: `CODEQ_TOKEN`. */
  token?: Token;
  /** A file with the token. The client reads it again every second and after a refusal. Default: `CODEQ_TOKEN_FILE`. */
  tokenFile?: string | URL;
  /** The URL of an HTTP proxy, through which the client opens tunnels to the servers. */
  proxy?: string | undefined;
  /** Certificates for `https://` endpoints. */
  tls?: Tls;
  /** Time limit for the answer to a request, in addition to the time that the request asks the server to wait. Default: 15 000. */
  timeoutMs?: number;
  /** Time limit for all attempts of a call, while no server accepts it. With 0, each server is tried once. Default: 30 000. */
  retryMs?: number;
  /** Sends a `bigint` as a JSON integer, and reads the integers that a `number` would round as `bigint`. Default: false. */
  bigints?: boolean;
  /** Refuses a payload with a value that JSON lacks, such as a `Set` or `NaN`, instead of warning. Default: false. */
  strictJson?: boolean;
  /** Receives what the server has changed or ignored in a request. Default: a warning of the process, once for each field. */
  onWarning?: (warning: Warning) => void;
}

const OPTIONS: Record<keyof CodeqOptions, true> = {
  endpoints: true,
  token: true,
  tokenFile: true,
  proxy: true,
  tls: true,
  timeoutMs: true,
  retryMs: true,
  bigints: true,
  strictJson: true,
  onWarning: true,
};

/**
 * A client of a codeq cluster. `H` is the type of the handlers, for example `typeof handlers`. It gives `create` and `result` their types:
 *
 * ```ts
 * const codeq = new Codeq<{ mail: (mail: { to: string }) => { sent: boolean } }>();
 * ```
 */
export class Codeq<H extends { [Queue in keyof H]: Handler } = Handlers> {
  readonly schedules: Schedules<H>;
  readonly batches: Batches<H>;
  readonly queues: Queues;
  readonly quotas: Quotas;
  readonly deadLetters: DeadLetters;
  readonly operations: Operations;
  readonly webhooks: Webhooks;
  readonly artifacts: Artifacts;
  readonly #calls: Calls;
  readonly #routes: Routes;
  readonly #results: Results;
  readonly #middleware: Middleware[] = [];
  readonly #creator: Creator;
  readonly #workers = new Set<Worker>();

  constructor(options?: CodeqOptions);
  /** @internal `servers` replaces the connections, for the test mode. */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- The declarations omit this one, so they need no types of Node.js.
  constructor(options: CodeqOptions, servers: readonly Endpoint[]);
  constructor(options: CodeqOptions = {}, servers?: readonly Endpoint[]) {
    const { timeoutMs = 15_000, retryMs = 30_000, bigints: hasBigints = false, onWarning = warnOnce } = options;
    checkNames(options, OPTIONS);
    checkNumber("timeoutMs", timeoutMs, 1);
    checkNumber("retryMs", retryMs, 0);
    const settings = { token: tokenOf(options), timeoutMs, retryMs, hasBigints, isStrict: options.strictJson, onWarning };
    this.#calls = new Calls(servers ?? connect(options), settings);
    this.#routes = new Routes(this.#calls);
    // In the test mode, a task exists as soon as `create` is called, even if the application does not await it.
    this.#creator = new Creator(this.#calls, servers === undefined);
    this.#results = new Results(this.#calls);
    const taskOf = <Result>(record: TaskRecord): Task<Result> => new Task(this, record);
    this.schedules = new Schedules(this.#routes, taskOf);
    this.batches = new Batches(this.#routes, this.#middleware);
    this.queues = new Queues(this.#routes);
    this.quotas = new Quotas(this.#routes);
    this.deadLetters = new DeadLetters(this.#routes, taskOf);
    this.operations = new Operations(this.#routes);
    this.webhooks = new Webhooks(this.#routes);
    this.artifacts = new Artifacts(this.#routes);
  }

  /** Adds middleware for the creations and the workers of this client. */
  use(middleware: Middleware): this {
    this.#middleware.push(middleware);
    return this;
  }

  /** Creates a task. The payload can be any JSON value. `retryMs` replaces the setting of the client. */
  async create<Queue extends keyof H & string>(
    queue: Queue,
    payload: PayloadFor<H[Queue]>,
    options: CreateOptions & { retryMs?: number } = {},
  ): Promise<Task<ResultOf<H[Queue]>>> {
    checkNumber("retryMs", options.retryMs, 0);
    const task: NewTask = { queue, payload, options: { ...options } };
    return aroundCreate(this.#middleware, [task], async () => {
      const creation = await this.#creator.create(draft(task, this.#calls.settings), options.retryMs);
      if ("error" in creation) throw creation.error;
      return new Task(this, creation.task, creation.isReplayed);
    });
  }

  /**
   * Creates many tasks, in as few requests as possible, and returns them in the order of the payloads. `options` can be a function that
   * returns the options of each task. Throws a `CreateManyError`, which has the created tasks, if some were not created.
   */
  async createMany<Queue extends keyof H & string>(
    queue: Queue,
    payloads: readonly PayloadFor<H[Queue]>[],
    options: (CreateOptions & { retryMs?: number }) | ((payload: PassedPayload<H[Queue]>, index: number) => CreateOptions) = {},
  ): Promise<Task<ResultOf<H[Queue]>>[]> {
    const retryMs = typeof options === "function" ? undefined : options.retryMs;
    checkNumber("retryMs", retryMs, 0);
    const tasks = payloads.map((payload, place) => ({
      queue,
      payload,
      options: { ...(typeof options === "function" ? options(payload as PassedPayload<H[Queue]>, place) : options) },
    }));
    return aroundCreate(this.#middleware, tasks, () => this.#createAll(tasks, retryMs));
  }

  /** Returns the task `id`. Fails with the code `task_not_found` if it does not exist. */
  async task(id: string): Promise<Task> {
    return new Task(this, await this.#routes.get(taskPath(id)));
  }

  /** Waits for the end of the task `id` and returns its result. Throws a `TaskError` if the task did not complete. */
  result(id: string, options: ResultOptions = {}): Promise<unknown> {
    return this.#results.wait(id, options);
  }

  /** Yields the tasks that `filter` selects, with their payloads, the newest first. */
  async *list(filter: TaskFilter = {}, options: ListOptions = {}): AsyncGenerator<Task, void> {
    const query = { ...filterQuery(filter), include: "payload" };
    const records = this.#routes.pages<TaskRecord>(pathOf("tasks"), "tasks", query, { ...options, firstQuery: CURRENT });
    for await (const record of records) yield new Task(this, record);
  }

  /** Yields the tasks that wait in their batches, for other tasks or for room. `list` has only those that have started. */
  async *listWaiting(filter: Omit<TaskFilter, "state"> = {}, options: ListOptions = {}): AsyncGenerator<WaitingTask, void> {
    const query = { ...filterQuery(filter), state: "WAITING", include: "payload" };
    yield* this.#routes.pages<WaitingTask>(pathOf("tasks"), "tasks", query, { ...options, firstQuery: CURRENT });
  }

  /** Yields the changes of the task `id`, the oldest first. */
  history(id: string): AsyncGenerator<HistoryEntry, void> {
    return this.#routes.pages(`${taskPath(id)}/history`, "entries");
  }

  /** Returns the lines that the handlers of the task `id` have logged. */
  logs(id: string): Promise<TaskLogs> {
    return this.#routes.get(`${taskPath(id)}/logs`);
  }

  /** Yields the changes of tasks and queues as they happen. */
  events(options: EventOptions = {}): AsyncGenerator<StreamEvent, void> {
    return events(this.#calls, options);
  }

  /** Changes a task that waits or is dead. */
  async edit(id: string, { payload, savedState, ...changes }: TaskChanges): Promise<Task> {
    const body = this.#changeJson({ ...taskFields(changes), savedState }, payload);
    return new Task(this, await this.#routes.set("PATCH", taskPath(id), body));
  }

  /** Returns an ended task to its queue. */
  async redrive(id: string, { payload, delayMs, ...options }: RedriveOptions & { payload?: unknown } = {}): Promise<Task> {
    const body = this.#changeJson({ ...options, delaySeconds: seconds("delayMs", delayMs, 0) }, payload);
    return new Task(this, await this.#routes.act(`${taskPath(id)}/redrive`, body));
  }

  /** Starts an operation that retries dead and failed tasks. `state` can also select cancelled ones, and delayed ones to run now. */
  async retryMany(filter: TaskFilter, { delayMs, ...options }: BulkRedriveOptions = {}): Promise<Operation> {
    const delaySeconds = seconds("delayMs", delayMs, 0);
    return this.#routes.act(pathOf("tasks", "retry"), { ...options, delaySeconds, filter: filterBody(filter) });
  }

  /** Cancels the task `id` and returns its new state: `CANCELLED`, or `LEASED` while its worker is asked to stop. */
  async cancel(id: string, options: CancelOptions = {}): Promise<State> {
    const { reason, force } = options;
    return (await this.#routes.set<TaskRecord>("POST", `${taskPath(id)}/cancel`, { reason, force })).state;
  }

  /** Starts an operation that cancels the tasks that `filter` selects. */
  async cancelMany(filter: TaskFilter, options: CancelOptions & OperationOptions = {}): Promise<Operation> {
    return this.#routes.act(pathOf("tasks", "cancel"), { ...options, filter: filterBody(filter) });
  }

  /**
   * Starts a worker with a handler for each queue. It runs until `stop` or `close` is called, or an operator drains it.
   *
   * ```ts
   * const worker = codeq.worker({ mail: async ({ to }: { to: string }) => ({ sent: to }) }, { concurrency: 20 });
   * ```
   */
  worker(handlers: { [Queue in keyof H]?: H[Queue] }, options?: WorkerOptions): Worker;
  /** Starts a worker whose handlers are the methods `queues` of `service`. */
  worker<Service extends Record<Queue, Handler>, Queue extends keyof H & string>(
    service: Service,
    options: Omit<WorkerOptions, "queues"> & { queues: readonly Queue[] },
  ): Worker;
  /** Starts a worker with a handler for each queue. */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- `Parameters` sees only the last signature.
  worker(handlers: { [Queue in keyof H]?: H[Queue] }, options?: WorkerOptions): Worker;
  worker(handlers: object, options: WorkerOptions = {}): Worker {
    const onStopped = (worker: Worker): unknown => this.#workers.delete(worker);
    const worker = new Worker({ calls: this.#calls, middleware: this.#middleware, onStopped }, handlers, options);
    this.#workers.add(worker);
    return worker;
  }

  /**
   * Calls a route that has no method here, and returns the JSON answer. `path` begins with a slash. The client repeats a `GET` request after
   * a lost answer, and other requests only if they certainly had no effect.
   */
  async request<Body = unknown>(method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE", path: string, body?: unknown): Promise<Body> {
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

  async #createAll<Result>(given: readonly NewTask[], retryMs: number | undefined): Promise<Task<Result>[]> {
    const failures: (CodeqError | null)[] = given.map(() => null);
    const tasks: (Task<Result> | null)[] = given.map(() => null);
    const drafts = new Map<number, Draft>();
    for (const [place, task] of given.entries()) {
      try {
        drafts.set(place, draft(task, this.#calls.settings));
      } catch (error) {
        if (!(error instanceof CodeqError)) throw error;
        failures[place] = error;
      }
    }
    const creations = await this.#creator.createAll([...drafts.values()], retryMs);
    for (const [index, place] of [...drafts.keys()].entries()) {
      const creation = creations[index]!;
      if ("task" in creation) tasks[place] = new Task(this, creation.task, creation.isReplayed);
      else failures[place] = creation.error;
    }
    const created = tasks.filter((task) => task !== null);
    if (created.length < tasks.length) throw new CreateManyError(tasks, failures);
    return created;
  }

  #changeJson(fields: object, payload: unknown): string {
    return payload === undefined ? JSON.stringify(fields) : withPayload(fields, payload, this.#calls.settings);
  }
}

function connect({ endpoints, tls, proxy }: CodeqOptions): readonly Endpoint[] {
  const given = endpoints ?? process.env.CODEQ_ENDPOINTS ?? "http://localhost:8080";
  const urls = (typeof given === "string" ? given.split(",") : given).map((url) => url.trim()).filter((url) => url !== "");
  if (urls.length === 0) {
    throw new CodeqError("invalid_field", "there is no endpoint; pass at least one URL", { field: "endpoints" });
  }
  return urls.map((url) => new HttpEndpoint({ url, tls, proxy }));
}

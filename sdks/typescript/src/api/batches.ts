/** Batches: groups of tasks with a common end. Their tasks can depend on each other. */
import { checkNames, seconds } from "../checks.js";
import type { Handlers, PayloadFor } from "../handlers.js";
import type { Middleware } from "../middleware.js";
import { guarded } from "../missing-results.js";
import { partKey, split } from "../parts.js";
import { randomKey } from "../random.js";
import type { CreateOptions, RoomLimit, WhenFull } from "../task.js";
import { type AnyTask, BatchRequests } from "./batch-requests.js";
import type { BulkRedriveOptions } from "./dead-letters.js";
import { CURRENT, filterQuery } from "./filter.js";
import type { Operation } from "./operations.js";
import { pathOf, type Query, type Routes } from "./routes.js";

/** A task that a batch creates when it reaches a state. */
export type CallbackTask<H = Handlers> = {
  [Queue in keyof H & string]: { queue: Queue; payload: PayloadFor<H[Queue]> };
}[keyof H & string] &
  Omit<CreateOptions, "idempotencyKey" | "idempotencyMode" | "trace">;

/** What a task does if one on which it depends fails, is dead or is cancelled. With `wait`, it waits for a redrive. */
export type IfFailed = "wait" | "cancel" | "run";

/** The relations of a task to the others of its batch. */
export interface Relations {
  /** The name by which later tasks depend on it. */
  name?: string;
  /** Only for the children of a task: identifies this one in all attempts, in place of its content. */
  key?: string;
  /** Earlier tasks that must complete first. */
  dependsOn?: readonly (string | { name: string; ifFailed?: IfFailed })[];
  /** Starts the task when the batch is sealed and all other tasks have completed, including those that running ones add. */
  dependsOnAll?: boolean;
  /** Applies to `dependsOnAll`, and to the items of `dependsOn` without their own. Default: `wait`. */
  ifFailed?: IfFailed;
}

export type BatchTask<H = Handlers> = CallbackTask<H> & Relations;

/** A list of any length, such as a generator. */
export type BatchTasks<H = Handlers> = Iterable<BatchTask<H>> | AsyncIterable<BatchTask<H>>;

export interface BatchOptions<H = Handlers> {
  /** The name and the labels by which `list` finds the batch. The name need not be unique. */
  name?: string;
  labels?: Readonly<Record<string, string>>;
  /** `ended`: no task runs or can start. `succeeded`: all have completed. `died`: the first has failed or is dead. */
  callbacks?: Partial<Record<"ended" | "succeeded" | "died", CallbackTask<H>>>;
  /** Whether tasks can be added until the batch is sealed. */
  open?: boolean;
  /** A repeated call with the same key has no further effect. Default: a random key. */
  idempotencyKey?: string;
  /**
   * With `repeat`, a redrive also repeats the tasks and callbacks that followed from the failure. With `keep`, it does not.
   * Child batches follow their parent. Default: `repeat`.
   */
  onRedrive?: "repeat" | "keep";
  /** Applies to the tasks of this call. */
  whenFull?: WhenFull;
}

interface AddOptions {
  /** Whether these are the last tasks. */
  seal?: boolean;
  idempotencyKey?: string;
  whenFull?: WhenFull;
}

/** `OPEN`: not sealed. `FAILED`: nothing runs, and not all tasks have completed. */
export type BatchState = "OPEN" | "RUNNING" | "SUCCEEDED" | "FAILED" | "CANCELLED";

export interface Batch {
  batchId: string;
  state: BatchState;
  name?: string;
  labels?: Record<string, string>;
  /** The batch in which this one counts as a task. */
  parentId?: string;
  counts: Record<"waiting" | "active" | "completed" | "failed" | "dead" | "cancelled", number> & { skipped?: number };
  sealed: boolean;
  cancelled: boolean;
  /** The callback tasks that it has started. */
  called: { when: "ended" | "succeeded" | "died"; taskId?: string }[];
  /** All its callback tasks. `command` is the queue. */
  callbacks?: { when: "ended" | "succeeded" | "died"; command: string; state: BatchMember["state"]; taskId?: string }[];
  /** The queues in which its tasks wait for room. */
  heldBy?: { command: string; limit: RoomLimit; tasks: number }[];
  /** Why its tasks cannot add children now. Lists omit it. */
  childrenRefused?: "memory" | "disk" | "storageQuota" | "maxLiveTasks";
  /** The number of the task whose result is that of the batch. */
  finalTask?: number;
  createdAt: string;
  updatedAt: string;
  finishedAt?: string;
}

/** A batch must match all members. */
export interface BatchFilter {
  state?: BatchState | readonly BatchState[];
  name?: string;
  /** A part of the name, in any case. */
  search?: string;
  labels?: Readonly<Record<string, string>>;
  parentId?: string;
  /** Leaves out child batches. */
  outermost?: boolean;
}

export interface BatchMember {
  number: number;
  name?: string;
  state: "WAITING" | "ACTIVE" | "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";
  /** Present as soon as the task is in its queue. */
  taskId?: string;
  /** The numbers of the tasks on which it depends. */
  dependsOn?: number[];
  dependsOnAll?: boolean;
  /** Present if it is a child batch. */
  childBatchId?: string;
  /** The name of its queue. */
  command?: string;
  /** The number of the task that has added it. */
  parent?: number;
  heldBy?: RoomLimit;
  error?: string;
  /** Whether the batch continues without it. Its state is `CANCELLED`. */
  skipped?: boolean;
  /** Whether its inputs have changed since its start. */
  outdated?: boolean;
  reruns?: number;
  startedAt?: string;
  finishedAt?: string;
}

/** An ended task of a batch. `Result` is the type of its stored result, for example `ResultOf<typeof handler>`. */
export interface BatchResult<Result = unknown>
  extends Pick<BatchMember, "number" | "name" | "taskId" | "childBatchId" | "command" | "parent" | "error" | "skipped"> {
  state: "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";
  /**
   * The result of a completed task, and with the option `children` of a child batch. With `resultOmitted`, `noResult` or
   * `skipped`, reading it throws a `CodeqError` with the code `result_not_found`. After a failure, it is `undefined`;
   * `requireResult` throws then too.
   */
  result?: Result;
  /** Whether the task has completed, but the server no longer keeps its result. */
  resultOmitted?: boolean;
  /** Whether it is a child batch that has succeeded without a final task. */
  noResult?: boolean;
}

export interface BatchResultOptions {
  /** Selects the tasks of these queues, and no child batches. */
  queue?: string | readonly string[];
  /** Adds the results of child batches. */
  children?: boolean;
  /** Adds the tasks with `dependsOnAll`, and those that depend on one. */
  final?: boolean;
}

/** @internal Returns the parameters for the largest page of results. */
export function resultsQuery(options: BatchResultOptions): Query {
  checkNames(options, { queue: true, children: true, final: true });
  const include = (["children", "final"] as const).filter((name) => options[name]);
  return { limit: 500, include: include.length > 0 ? include.join(",") : undefined, ...filterQuery({ queue: options.queue }) };
}

const OPTIONS: Record<keyof BatchOptions, true> = {
  name: true,
  labels: true,
  callbacks: true,
  open: true,
  idempotencyKey: true,
  onRedrive: true,
  whenFull: true,
};
const ADD_OPTIONS: Record<keyof AddOptions, true> = { seal: true, idempotencyKey: true, whenFull: true };

export class Batches<H = Handlers> {
  readonly #routes: Routes;
  readonly #requests: BatchRequests;

  /** @internal */
  constructor(routes: Routes, middleware: readonly Middleware[]) {
    this.#routes = routes;
    this.#requests = new BatchRequests(routes, middleware);
  }

  /** Stores all tasks or none. For more than 10,000 tasks, use `createInParts`. */
  async create(tasks: readonly BatchTask<H>[], options: BatchOptions<H> = {}): Promise<Batch> {
    checkNames(options, OPTIONS);
    return this.#create(tasks, options);
  }

  /**
   * Like `create`, for a list of any length, which it reads and sends part by part. The first tasks start at once. After an
   * error, the batch stays open with the parts so far. A call with the same `idempotencyKey` and tasks continues it.
   */
  async createInParts(tasks: BatchTasks<H>, options: BatchOptions<H> = {}): Promise<Batch> {
    checkNames(options, OPTIONS);
    let batch: Batch | undefined;
    for await (const part of split(tasks)) {
      const idempotencyKey = keyOf(options, part.number);
      const seal = part.isLast && options.open !== true;
      if (batch) batch = await this.#add(batch.batchId, part.tasks, { seal, idempotencyKey, whenFull: options.whenFull });
      else batch = await this.#create(part.tasks, { ...options, open: !seal, idempotencyKey });
    }
    return batch!;
  }

  /** Adds tasks to an open batch. With `seal`, they are the last ones. */
  async add(id: string, tasks: readonly BatchTask<H>[], options: AddOptions = {}): Promise<Batch> {
    checkNames(options, ADD_OPTIONS);
    return this.#add(id, tasks, options);
  }

  /** Like `add`, for a list of any length. After an error, a call with the same `idempotencyKey` and tasks adds the rest. */
  async addInParts(id: string, tasks: BatchTasks<H>, options: AddOptions = {}): Promise<Batch> {
    checkNames(options, ADD_OPTIONS);
    let batch: Batch | undefined;
    for await (const part of split(tasks)) {
      const idempotencyKey = keyOf(options, part.number);
      batch = await this.#add(id, part.tasks, { seal: part.isLast && options.seal, idempotencyKey, whenFull: options.whenFull });
    }
    return batch!;
  }

  /** Accepts no more tasks, so that an open batch can end. */
  seal(id: string): Promise<Batch> {
    return this.add(id, [], { seal: true });
  }

  get(id: string): Promise<Batch> {
    return this.#routes.get(pathOf("batches", id));
  }

  /** Yields the batches that `filter` selects, the newest first. */
  async *list(filter: BatchFilter = {}): AsyncGenerator<Batch, void> {
    yield* this.#routes.pages<Batch>(pathOf("batches"), "batches", filterQuery(filter), { firstQuery: CURRENT });
  }

  tasks(id: string): AsyncGenerator<BatchMember, void> {
    return this.#routes.pages(pathOf("batches", id, "tasks"), "tasks");
  }

  /** Yields the ended tasks in their order. */
  async *results<Result = unknown>(id: string, options: BatchResultOptions = {}): AsyncGenerator<BatchResult<Result>, void> {
    const results = this.#routes.pages<BatchResult<Result>>(pathOf("batches", id, "results"), "results", resultsQuery(options));
    for await (const ended of results) yield guarded(ended);
  }

  /** Runs an ended task again, and then its dependents. `task` is its name or number. */
  rerun(id: string, task: string | number): Promise<Batch> {
    return this.#routes.act(pathOf("batches", id, "rerun"), { task });
  }

  /** Continues the batch without a task that waits or has not completed. `task` is its name or number. */
  skip(id: string, task: string | number): Promise<Batch> {
    return this.#routes.set("POST", pathOf("batches", id, "skip"), { task });
  }

  cancel(id: string): Promise<Batch> {
    return this.#routes.set("POST", pathOf("batches", id, "cancel"));
  }

  /** Starts an operation that returns the dead and failed tasks of the batch and of its descendants to their queues. */
  async redrive(id: string, { delayMs, ...options }: BulkRedriveOptions = {}): Promise<Operation> {
    return this.#routes.act(pathOf("batches", id, "redrive"), { ...options, delaySeconds: seconds("delayMs", delayMs, 0) });
  }

  #create(tasks: readonly AnyTask[], options: BatchOptions<H>): Promise<Batch> {
    const { name, labels, callbacks, open, idempotencyKey, onRedrive, whenFull } = options;
    const fields = { name, labels, open: open === true, onRedrive, whenFull };
    return this.#requests.send({ path: pathOf("batches"), tasks, callbacks, fields, headers: keyHeader(idempotencyKey) });
  }

  #add(id: string, tasks: readonly AnyTask[], { seal, idempotencyKey, whenFull }: AddOptions): Promise<Batch> {
    const fields = { seal: seal === true, whenFull };
    return this.#requests.send({ path: pathOf("batches", id, "tasks"), tasks, fields, headers: keyHeader(idempotencyKey) });
  }
}

function keyOf({ idempotencyKey }: Pick<AddOptions, "idempotencyKey">, part: number): string | undefined {
  return idempotencyKey === undefined ? undefined : partKey("idempotencyKey", idempotencyKey, part);
}

function keyHeader(key = randomKey()): Record<string, string> {
  return { "idempotency-key": key };
}

/** Tasks as the server returns them, and the handle that producers get. */
import type { Codeq } from "./client.js";
import type { ErrorDetails } from "./errors.js";
import { guarded } from "./missing-results.js";
import type { Warning } from "./warnings.js";

/** The state of a task. `COMPLETED`, `FAILED`, `DEAD` and `CANCELLED` are final. */
export type State = "DELAYED" | "READY" | "LEASED" | "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";

/** Delays between the attempts of a task. Members that are not set have the values of the queue. */
export interface Backoff {
  policy?: "fixed" | "linear" | "exponential" | "exp_equal_jitter" | "exp_full_jitter";
  /** The delay after the first failure. */
  baseMs?: number;
  /** The maximum delay. */
  maxMs?: number;
}

/** A W3C trace context: the values of the headers `traceparent` and `tracestate`. */
export interface Trace {
  parent: string;
  state?: string | undefined;
}

/** A task of the same batch that had to end first. */
export interface Dependency {
  /** Its name in the batch. */
  name: string;
  /** Empty if the task was cancelled before it was created. */
  taskId: string;
  /** Present if the task did not complete, which `ifFailed: "run"` allows. Then there is no result. */
  state?: "FAILED" | "DEAD" | "CANCELLED";
  /**
   * With `resultOmitted` or `skipped`, reading it throws a `CodeqError` with the code `result_not_found`. After a failure, it is
   * `undefined`; `requireResult` throws then too.
   */
  result?: unknown;
  /**
   * Whether the result is missing. The server omits large results, and a worker fetches them before it calls the handler.
   * In a handler, it is set only beyond 64 MiB of fetched results, and if the result is deleted or the token may not read it.
   */
  resultOmitted?: boolean;
  error?: string;
  /** Whether the batch continues without it. Its state is `CANCELLED`. */
  skipped?: boolean;
  /** For the callback `died`: the child batch that has failed. */
  childBatchId?: string;
}

/** A limit of a queue or a quota of a tenant, at which tasks wait for room. */
export type RoomLimit = "maxPending" | "maxTasks" | "maxBytes";

/**
 * What happens to tasks at a `RoomLimit`. With `wait`, they wait for free capacity. With `refuse`, the server refuses new
 * tasks with status 429, and a bulk redrive skips a task. Default: `wait`.
 */
export type WhenFull = "wait" | "refuse";

/** A task that waits in its batch. `id` is a reference, which `codeq.result` accepts. */
export interface WaitingTask extends Pick<TaskRecord, "id" | "command" | "payload" | "labels" | "batchId" | "parentTaskId"> {
  /** Its name in the batch, and the limit or the references of the tasks for which it waits. */
  waiting: { name?: string; limit?: RoomLimit; dependsOn?: string[]; dependsOnAll?: boolean };
}

/** Options of a new task. */
export interface CreateOptions {
  /** 0 to 9. Workers claim tasks with a higher priority first. Default: 0. */
  priority?: number;
  /** Delays the task by this time. */
  delayMs?: number;
  /** Delays the task until this time. Overrides `delayMs`. */
  runAt?: Date;
  /** Number of attempts after which the task becomes a dead letter. Default: the setting of the queue. */
  maxAttempts?: number;
  /**
   * Creating a task with the same key again within a day returns the first task. By default, the client generates a key, so that a retry
   * after a lost answer creates no second task.
   */
  idempotencyKey?: string;
  /**
   * How long the idempotency key is bound:
   * - `window`: for a day. The default.
   * - `untilEnded`: until the task has ended.
   * - `replace`: the same, but a new task replaces one that still waits. While the task runs, a new one is discarded.
   * - `debounce`: like `replace`, but while the task runs, a new one waits for it.
   *
   * Each mode except `window` needs an `idempotencyKey`.
   */
  idempotencyMode?: "window" | "untilEnded" | "replace" | "debounce";
  /** Tasks of the queue with the same ordering key run one after the other. */
  orderingKey?: string;
  /** The fairness keys of a queue share its workers. */
  fairnessKey?: string;
  /** Delays between the attempts. Default: those of the queue. */
  backoff?: Backoff;
  /** Cancels the task if no worker has it after this time. */
  expiresInMs?: number;
  /** Cancels the task if no worker has it at this time. Overrides `expiresInMs`. */
  expiresAt?: Date;
  /** Maximum duration of an attempt. */
  attemptTimeoutMs?: number;
  /** Up to 16 names with values, by which lists find the task. */
  labels?: Readonly<Record<string, string>>;
  /** The URL that receives the result. */
  webhook?: string;
  /** The trace to which the task belongs. The middleware of `codeq/opentelemetry` sets it. */
  trace?: Trace;
}

/** Changes of a task that waits or is dead. */
export interface TaskChanges extends Pick<CreateOptions, "priority" | "delayMs" | "runAt" | "maxAttempts" | "webhook"> {
  /** Any JSON value except `null`. */
  payload?: unknown;
  /** What happens to the saved steps. By default, only a changed payload clears them. */
  savedState?: "keep" | "clear";
}

/** The members of a task that the client uses. */
export interface TaskRecord extends ErrorDetails {
  id: string;
  command: string;
  payload?: unknown;
  state: State;
  priority?: number;
  attempts?: number;
  maxAttempts: number;
  error?: string;
  lastError?: string;
  createdAt: string;
  runAt?: string;
  finishedAt?: string;
  expiresAt?: string;
  labels?: Record<string, string>;
  progress?: number;
  progressText?: string;
  leaseToken?: string;
  leaseMs?: number;
  attemptTimeoutSeconds?: number;
  orderingKey?: string;
  fairnessKey?: string;
  webhook?: string;
  workerId?: string;
  instance?: string;
  hasLogs?: boolean;
  redacted?: boolean;
  batchId?: string;
  parentTaskId?: string;
  dependsOn?: Dependency[];
  savedState?: Record<string, unknown>;
  scheduleId?: string;
  scheduledFor?: string;
  traceParent?: string;
  traceState?: string;
  warnings?: Warning[];
}

export function taskPath(id: string): string {
  return `/v1/codeq/tasks/${encodeURIComponent(id)}`;
}

export function isEnded({ state }: { state: State }): boolean {
  return state === "COMPLETED" || state === "FAILED" || state === "DEAD" || state === "CANCELLED";
}

export function dateOf(text: string | undefined): Date | undefined {
  return text === undefined ? undefined : new Date(text);
}

export function traceOf({ traceParent, traceState }: TaskRecord): Trace | undefined {
  return traceParent === undefined ? undefined : { parent: traceParent, state: traceState };
}

/** Options of {@link Task.result}. */
export interface ResultOptions {
  /** Limits the wait. After it, the call fails with the code `result_not_found`. Default: no limit. */
  timeoutMs?: number;
  /** Ends the wait. */
  signal?: AbortSignal;
}

/** Options of {@link Task.cancel}. */
export interface CancelOptions {
  /** Takes the lease from the worker at once, instead of asking it to stop. */
  force?: boolean;
  reason?: string;
}

/** A task at the time of the call that returned it. */
export class Task<Result = unknown> {
  readonly id: string;
  readonly queue: string;
  readonly payload: unknown;
  readonly state: State;
  readonly priority: number;
  /** Number of attempts so far, including the current one. */
  readonly attempts: number;
  readonly maxAttempts: number;
  /** The error of the last failed attempt, or an empty string. */
  readonly error: string;
  /** The class and the stack of the exception behind `error`, or empty strings. Lists have no stacks. */
  readonly errorType: string;
  readonly errorStack: string;
  readonly createdAt: Date;
  /** The time at which a delayed task becomes ready. */
  readonly runAt: Date | undefined;
  readonly finishedAt: Date | undefined;
  /** The time from which no worker gets the task. */
  readonly expiresAt: Date | undefined;
  readonly labels: Readonly<Record<string, string>>;
  /** What a worker has reported last, in percent. */
  readonly progress: number | undefined;
  readonly progressText: string;
  readonly orderingKey: string | undefined;
  readonly fairnessKey: string | undefined;
  readonly webhook: string | undefined;
  /** The worker that holds the lease. */
  readonly workerId: string | undefined;
  /** The process that holds the lease, by default `HOST:PID`. */
  readonly instance: string | undefined;
  /** Whether a handler has logged lines. `codeq.logs(id)` returns them. */
  readonly hasLogs: boolean;
  /** Whether the payload is missing because the token may not read it. */
  readonly isRedacted: boolean;
  readonly batchId: string | undefined;
  /** The task that has added this one to its batch. */
  readonly parentTaskId: string | undefined;
  /** The tasks of the batch on which this one depends. Empty in lists. */
  readonly dependsOn: readonly Dependency[];
  /** What its attempts have saved, until it completes. Empty in lists. */
  readonly savedState: Readonly<Record<string, unknown>>;
  /** The name of the schedule that created the task, and the time for which it did. */
  readonly scheduleId: string | undefined;
  readonly scheduledFor: Date | undefined;
  readonly trace: Trace | undefined;
  /** What the server has changed or ignored in the request that returned the task. */
  readonly warnings: readonly Warning[];
  /** Whether an earlier call with the same idempotency key created the task. */
  readonly isReplayed: boolean;
  readonly #codeq: Pick<Codeq, "result" | "cancel">;

  /** @internal */
  constructor(codeq: Pick<Codeq, "result" | "cancel">, record: TaskRecord, isReplayed = false) {
    this.id = record.id;
    this.queue = record.command;
    this.payload = record.payload;
    this.state = record.state;
    this.priority = record.priority ?? 0;
    this.attempts = record.attempts ?? 0;
    this.maxAttempts = record.maxAttempts;
    this.error = record.error ?? record.lastError ?? "";
    this.errorType = record.errorType ?? "";
    this.errorStack = record.errorStack ?? "";
    this.createdAt = new Date(record.createdAt);
    this.runAt = dateOf(record.runAt);
    this.finishedAt = dateOf(record.finishedAt);
    this.expiresAt = dateOf(record.expiresAt);
    this.labels = record.labels ?? {};
    this.progress = record.progress;
    this.progressText = record.progressText ?? "";
    this.orderingKey = record.orderingKey;
    this.fairnessKey = record.fairnessKey;
    this.webhook = record.webhook;
    this.workerId = record.workerId;
    this.instance = record.instance;
    this.hasLogs = record.hasLogs ?? false;
    this.isRedacted = record.redacted ?? false;
    this.batchId = record.batchId;
    this.parentTaskId = record.parentTaskId;
    this.dependsOn = record.dependsOn?.map(guarded) ?? [];
    this.savedState = record.savedState ?? {};
    this.scheduleId = record.scheduleId;
    this.scheduledFor = dateOf(record.scheduledFor);
    this.trace = traceOf(record);
    this.warnings = record.warnings ?? [];
    this.isReplayed = isReplayed;
    this.#codeq = codeq;
  }

  /** Waits for the end of the task and returns its result. Throws a `TaskError` if the task did not complete. */
  async result(options: ResultOptions = {}): Promise<Result> {
    return (await this.#codeq.result(this.id, options)) as Result;
  }

  /** Cancels the task and returns its new state: `CANCELLED`, or `LEASED` while its worker is asked to stop. */
  cancel(options: CancelOptions = {}): Promise<State> {
    return this.#codeq.cancel(this.id, options);
  }
}

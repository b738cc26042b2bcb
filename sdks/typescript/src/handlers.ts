/** The types of handlers. The types of payloads and results follow from them. */
import type { Batch, BatchOptions, BatchResult, BatchResultOptions, BatchTask, BatchTasks } from "./api/batches.js";
import type { Interruption } from "./errors.js";
import { type IsList, type Json, stringify } from "./json.js";
import type { Dependency, Trace, WhenFull } from "./task.js";

/** A file of a result: its content, or the URL at which it is stored. */
export type NewArtifact = { name: string; contentType?: string } & ({ content: string | Uint8Array } | { url: string });

/** The task of a running handler. */
export interface Job extends JobCalls {
  readonly id: string;
  readonly queue: string;
  /** The number of this attempt, from 1. */
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly createdAt: Date;
  readonly labels: Readonly<Record<string, string>>;
  readonly batchId: string | undefined;
  /** The tasks of the batch that had to end first, with their results. */
  readonly dependsOn: readonly Dependency[];
  /** The name of the schedule that created the task, and the time for which it did. */
  readonly scheduleId: string | undefined;
  readonly scheduledFor: Date | undefined;
  /** The trace of the creation. */
  readonly trace: Trace | undefined;
  /**
   * Aborted when the handler should stop. Its reason is an `InterruptedError`. Pass the signal to `fetch`, timers and other calls: if the
   * handler fails because the worker stops, the task is returned and, without `countInterrupted`, the attempt does not count.
   */
  readonly signal: AbortSignal;
  /** Why the handler should stop. */
  readonly interruption: Interruption | undefined;
  /**
   * Records the progress of the task, which clients see: 0 to 100 percent, and a remark. The handler can ignore an error. If the
   * task was cancelled or its lease is lost, the answer aborts `signal`.
   */
  progress(percent: number, text?: string): Promise<void>;
  /**
   * Adds a line to the log of this attempt, which the server stores. It writes the values as `console.log` does. Never throws,
   * and does not wait for the server. Lines after the end of the attempt are ignored.
   */
  readonly log: (...values: unknown[]) => void;
  /** Adds a file to the result. The server stores it if the task completes. */
  attach(artifact: NewArtifact): void;
}

/** The functions of a job for its saved state and its batch. */
export interface JobCalls {
  /** Returns the value that this or an earlier attempt has saved under `name`. */
  readonly saved: <Value = unknown>(name: string) => Value | undefined;
  /**
   * Saves a value for later attempts. Names and values together have at most 64 KiB. Throws a `PermanentError` if the value
   * is too large or JSON cannot represent it.
   */
  readonly save: (name: string, value: unknown) => Promise<void>;
  /**
   * Calls `run` and saves its value under `name`, unless an earlier attempt has done so. Returns the saved value in both
   * cases. `run` is called again if the attempt ends before the value is saved. Each step of an attempt needs its own name.
   */
  readonly step: <Value>(name: string, run: () => Value) => Promise<Saved<Awaited<Value>>>;
  /**
   * Adds tasks to the batch of this task, even if it is sealed. A long list is read and sent part by part. Equal calls have
   * one effect, and a later attempt adds only the tasks that are new. `H` is the type of the handlers.
   */
  readonly addTasks: <H = Handlers>(tasks: BatchTasks<H>, options?: ChildOptions) => Promise<void>;
  /** Creates a sealed batch of up to 10,000 tasks, which counts as one task in this batch. Equal calls have one effect. */
  readonly addBatch: <H = Handlers>(tasks: readonly BatchTask<H>[], options?: ChildBatchOptions<H>) => Promise<Batch>;
  /** Yields the ended tasks of the batch of this task, like `batches.results`. */
  readonly batchResults: <Result = unknown>(options?: BatchResultOptions) => AsyncGenerator<BatchResult<Result>, void>;
}

export interface ChildOptions {
  /** Of a task's calls with the same key, only the first one counts. */
  key?: string;
  whenFull?: WhenFull;
}

export type ChildBatchOptions<H = Handlers> = ChildOptions & Pick<BatchOptions<H>, "name" | "labels" | "callbacks"> & {
  /** Identifies the child batch. A later call with this key adds the tasks that it lacks. */
  batchKey?: string;
};

/** What a value is after it was saved. Nothing becomes `null`. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- A function without `return` must fit.
export type Saved<Value> = Value extends void ? null : Json<Value>;

/** Processes the tasks of a queue. What it returns becomes the result of the task; what it throws fails the attempt. */
// A parameter of type `unknown` would refuse every handler that declares the type of its payload.
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export type Handler<Payload = any, Result = unknown> = (payload: Payload, job: Job) => Result;

/** Handlers by queue. */
export type Handlers = Record<string, Handler>;

/** The payload that a handler declares. */
type DeclaredPayload<H> = H extends (payload: infer Payload, job: Job) => unknown ? Payload : never;

/** The payload that a producer can send to a handler. Its arrays can be read-only, because the handler gets a copy. */
export type PayloadOf<H> = WithReadonlyLists<DeclaredPayload<H>>;

/** Like {@link PayloadOf}, but also accepts a payload whose type is a type parameter. */
export type PayloadFor<H> = DeclaredPayload<H> | PayloadOf<H>;

/** A payload that the client passes to a callback, which can declare it in either way. */
export type PassedPayload<H> = DeclaredPayload<H> & PayloadOf<H>;

type WithReadonlyLists<Value> = unknown extends Value
  ? Value
  : Value extends string | number | boolean | bigint | null | undefined
    ? Value
    : Value extends { toJSON(): unknown } | ReadonlySet<unknown> | ReadonlyMap<unknown, unknown>
      ? Value
      : IsList<Value> extends true
        ? readonly WithReadonlyLists<Value[keyof Value & number]>[]
        : { [Key in keyof Value]: WithReadonlyLists<Value[Key]> };

/** The result of a handler as the server stores it: an object. Another value `v` becomes `{ value: v }`, and nothing becomes `{}`. */
export type ResultOf<H> = H extends (...input: never[]) => infer Result ? Stored<Json<Awaited<Result>>> : never;

type Stored<Result> = unknown extends Result
  ? unknown
  : Result extends null | undefined
    ? Record<string, never>
    : Result extends readonly unknown[] | string | number | boolean | bigint
      ? { value: Result }
      : Result;

/** Converts a handler's return value to the JSON object that the server stores. Throws if JSON cannot represent it. */
export function storedResult(value: unknown, hasBigints: boolean): string {
  const json = stringify(value, { hasBigints });
  if (json === undefined || json === "null") return "{}";
  return json.startsWith("{") ? json : `{"value":${json}}`;
}

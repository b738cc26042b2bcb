/** Errors of calls and of tasks, and the errors that a handler throws to say what happens to its task. */

import { inspect } from "node:util";

import type { Task } from "./task.js";

/** The members of a server's error response that the client uses. */
export interface Problem {
  /** Absent if no server answered. */
  status?: number | undefined;
  code: string;
  detail?: string;
  error?: string;
  definite: boolean;
  field?: string;
  hint?: string;
  taskId?: string;
  requestId?: string;
  retryAfterMs?: number;
}

/** A failed call. */
export class CodeqError extends Error {
  static {
    brand(this, "CodeqError");
  }

  override readonly name: string = "CodeqError";
  /** The server's stable error code, `unavailable` if no server answered, or `unexpected_response` if a proxy refused. */
  readonly code: string;
  /** Whether the call certainly had no effect. */
  readonly definite: boolean;
  /** The HTTP status, if a server answered. */
  readonly status: number | undefined;
  /** The invalid input, as a dotted path. */
  readonly field: string | undefined;
  /** The task to which the idempotency key is bound. */
  readonly taskId: string | undefined;
  /** The id of the request in the server's log. */
  readonly requestId: string | undefined;
  /** The pause that the server asks for before a repetition. */
  readonly retryAfterMs: number | undefined;

  constructor(code: string, message: string, members: Partial<Problem> & { cause?: unknown } = {}) {
    super(`${message} (${code})`, members.cause === undefined ? undefined : { cause: members.cause });
    this.code = code;
    this.definite = members.definite ?? true;
    this.status = members.status;
    this.field = members.field;
    this.taskId = members.taskId;
    this.requestId = members.requestId;
    this.retryAfterMs = members.retryAfterMs;
  }

  /** Converts a server's error response. `definite` is false if an earlier attempt of the call may have had an effect. */
  static of(problem: Problem, definite = problem.definite): CodeqError {
    const hint = problem.hint ? `; ${problem.hint}` : "";
    const text = problem.detail ?? problem.error ?? `status ${String(problem.status)}`;
    return new CodeqError(problem.code, text + hint, { ...problem, definite });
  }

  /** Converts what a call threw. Another error than a `CodeqError` leaves the outcome unknown. */
  static from(error: unknown): CodeqError {
    return error instanceof CodeqError ? error : new CodeqError("unavailable", describe(error), { cause: error, definite: false });
  }

  /** Returns the members from which `CodeqError.of` makes an equal error. */
  toProblem(): Problem {
    const { code, status, field, taskId, requestId, definite, retryAfterMs } = this;
    const detail = this.message.slice(0, -` (${code})`.length);
    return { code, detail, status, field, taskId, requestId, definite, retryAfterMs };
  }
}

/** Some tasks of `createMany` were not created. */
export class CreateManyError extends AggregateError {
  static {
    brand(this, "CreateManyError");
  }

  override readonly name = "CreateManyError";
  /** One created task or `null` per payload. */
  readonly tasks: readonly (Task | null)[];
  /** One error or `null` per payload. */
  readonly failures: readonly (CodeqError | null)[];

  constructor(tasks: readonly (Task | null)[], failures: readonly (CodeqError | null)[]) {
    const errors = failures.filter((failure) => failure !== null);
    super(errors, `${errors.length} of ${tasks.length} tasks were not created; the first error: ${errors[0]?.message}`);
    this.tasks = tasks;
    this.failures = failures;
  }
}

/** What a worker has reported about the exception that ended an attempt. */
export interface ErrorDetails {
  /** The class of the exception. */
  errorType?: string | undefined;
  /** Its stack, with those of its causes. */
  errorStack?: string | undefined;
}

/** A task ended without completing. */
export class TaskError extends Error {
  static {
    brand(this, "TaskError");
  }

  override readonly name = "TaskError";
  /** The class and the stack of the exception that ended the last attempt, or empty strings. */
  readonly errorType: string;
  readonly errorStack: string;

  constructor(
    readonly taskId: string,
    /** `FAILED`, `DEAD` or `CANCELLED`. */
    readonly state: string,
    /** The error of the last attempt, or the reason of the cancellation. */
    readonly reason: string,
    { errorType = "", errorStack = "" }: ErrorDetails = {},
  ) {
    super(`task ${taskId} is ${state}${reason ? `: ${reason}` : ""}`);
    this.errorType = errorType;
    this.errorStack = errorStack;
  }
}

/** Thrown by a handler: the task fails and is not retried. */
export class PermanentError extends Error {
  static {
    brand(this, "PermanentError");
  }

  override readonly name = "PermanentError";
}

/** Thrown by a handler: the attempt fails, and the task is retried after `delayMs` while attempts are left. */
export class RetryError extends Error {
  static {
    brand(this, "RetryError");
  }

  override readonly name = "RetryError";
  /** The delay in milliseconds. Without it, the queue's backoff applies. */
  readonly delayMs: number | undefined;

  constructor(message: string, options: { delayMs?: number; cause?: unknown } = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.delayMs = options.delayMs;
  }
}

/** Thrown by a handler: another worker gets the task, and the attempt does not count. */
export class ReleaseError extends Error {
  static {
    brand(this, "ReleaseError");
  }

  override readonly name = "ReleaseError";
  /** The time in milliseconds until a worker can get the task again. */
  readonly delayMs: number;

  constructor(message = "the worker returned the task", options: { delayMs?: number } = {}) {
    super(message);
    this.delayMs = options.delayMs ?? 0;
  }
}

/**
 * Why a handler should stop:
 * - `lease_lost`: another worker may already have the task, and the server will most likely refuse the result.
 * - `cancelled`: a client cancelled the task.
 * - `stopping`: the worker stops and returns the task.
 * - `timeout`: the attempt has reached its `attemptTimeoutMs` and has failed.
 */
export type Interruption = "lease_lost" | "cancelled" | "stopping" | "timeout";

/** The reason of a handler's aborted signal. */
export class InterruptedError extends Error {
  static {
    brand(this, "InterruptedError");
  }

  override readonly name = "InterruptedError";

  constructor(readonly reason: Interruption) {
    const texts = {
      lease_lost: "the lease is lost",
      cancelled: "the task is cancelled",
      stopping: "the worker stops",
      timeout: "the attempt has reached its time limit",
    };
    super(texts[reason]);
  }
}

/** Also accepts the errors of another realm, such as those of Node.js in a test of Jest. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Error.isError(value);
}

/** Limit of the causes that the text of an error includes. A chain of causes can be a cycle. */
const CAUSES_MAX = 8;
/** Marks the errors of `releasingTask`. Both builds of the package know it. */
const RELEASES_TASK = Symbol.for("codeq.ReleasesTask");

/** Notes that the server had no capacity for the saved state or the children of a leased task. */
export function releasingTask<Marked extends Error>(error: Marked): Marked {
  return Object.defineProperty(error, RELEASES_TASK, { value: true });
}

/** Whether `error` or one of its causes is from `releasingTask`. Never throws. */
export function releasesTask(error: unknown, causes = CAUSES_MAX): boolean {
  try {
    return isError(error) && (RELEASES_TASK in error || (causes > 0 && releasesTask(error.cause, causes - 1)));
  } catch {
    return false;
  }
}

/** Limit of the errors that the text of an `AggregateError` names. */
const AGGREGATED_MAX = 5;

/** Returns the message of an error and of its causes. Accepts any value, and never throws. */
export function describe(error: unknown, causes = CAUSES_MAX): string {
  try {
    if (!isError(error)) return typeof error === "string" ? error : inspect(error);
    const kind = ["TypeError", "RangeError", "ReferenceError", "SyntaxError"].includes(error.name) ? `${error.name}: ` : "";
    const own = kind + (causes === 0 ? error.message || error.name : messageOf(error));
    return error.cause === undefined || causes === 0 ? own : `${own}: ${describe(error.cause, causes - 1)}`;
  } catch {
    return "an error whose message cannot be read";
  }
}

/** Returns the message of an error without its causes. An `AggregateError` often has none, and then names its errors. */
export function messageOf(error: Error): string {
  const { message, name, errors } = error as Error & { errors?: unknown };
  if (message || !Array.isArray(errors) || errors.length === 0) return message || name;
  const texts = errors.slice(0, AGGREGATED_MAX).map((inner) => describe(inner, 0));
  if (errors.length > AGGREGATED_MAX) texts.push(`and ${errors.length - AGGREGATED_MAX} more`);
  return `${name}: ${texts.join("; ")}`;
}

/** Makes `instanceof` accept the errors of another copy of the package. A program can load both the CommonJS and the ESM build. */
function brand(type: { prototype: object }, name: string): void {
  const mark = Symbol.for(`codeq.${name}`);
  Object.defineProperty(type.prototype, mark, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: object, value: unknown): boolean {
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && mark in value;
    },
  });
}

/** Errors of calls and of tasks, and the errors that a handler throws to say what happens to its task. */

import { inspect } from "node:util";

import type { Task } from "./task.js";

/** The members of a server's error response that the client uses. */
export interface Problem {
  status: number;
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
  override readonly name: string = "CodeqError";
  /** The server's stable error code, or `unavailable` if no server answered. */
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

  constructor(code: string, message: string, members: Partial<Problem> & { cause?: unknown } = {}) {
    super(`${message} (${code})`, members.cause === undefined ? undefined : { cause: members.cause });
    this.code = code;
    this.definite = members.definite ?? true;
    this.status = members.status;
    this.field = members.field;
    this.taskId = members.taskId;
    this.requestId = members.requestId;
  }

  /** Converts a server's error response. `definite` is false if an earlier attempt of the call may have had an effect. */
  static of(problem: Problem, definite = problem.definite): CodeqError {
    const hint = problem.hint ? `; ${problem.hint}` : "";
    const text = problem.detail ?? problem.error ?? `status ${problem.status}`;
    return new CodeqError(problem.code, text + hint, { ...problem, definite });
  }

  /** Converts what a call threw. Another error than a `CodeqError` leaves the outcome unknown. */
  static from(error: unknown): CodeqError {
    return error instanceof CodeqError ? error : new CodeqError("unavailable", describe(error), { cause: error, definite: false });
  }

  /** Returns this error for a call of which an earlier request may have had an effect. */
  indefinite(): CodeqError {
    const { code, status, field, taskId, requestId, cause } = this;
    const text = this.message.slice(0, -` (${code})`.length);
    return new CodeqError(code, text, { status, field, taskId, requestId, cause, definite: false });
  }
}

/** Some tasks of `createMany` were not created. */
export class CreateManyError extends AggregateError {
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

/** A task ended without completing. */
export class TaskError extends Error {
  override readonly name = "TaskError";

  constructor(
    readonly taskId: string,
    /** `FAILED`, `DEAD` or `CANCELLED`. */
    readonly state: string,
    /** The error of the last attempt, or the reason of the cancellation. */
    readonly reason: string,
  ) {
    super(`task ${taskId} is ${state}${reason ? `: ${reason}` : ""}`);
  }
}

/** Thrown by a handler: the task fails and is not retried. */
export class PermanentError extends Error {
  override readonly name = "PermanentError";
}

/** Thrown by a handler: the attempt fails, and the task is retried after `delayMs` while attempts are left. */
export class RetryError extends Error {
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
 */
export type Interruption = "lease_lost" | "cancelled" | "stopping";

/** The reason of a handler's aborted signal. */
export class InterruptedError extends Error {
  override readonly name = "InterruptedError";

  constructor(readonly reason: Interruption) {
    const texts = { lease_lost: "the lease is lost", cancelled: "the task is cancelled", stopping: "the worker stops" };
    super(texts[reason]);
  }
}

/** Returns the message of an error and of its causes. */
export function describe(error: unknown): string {
  if (!(error instanceof Error)) return typeof error === "string" ? error : inspect(error);
  const kind = ["TypeError", "RangeError", "ReferenceError", "SyntaxError"].includes(error.name) ? `${error.name}: ` : "";
  const own = kind + (error.message || error.name);
  return error.cause === undefined ? own : `${own}: ${describe(error.cause)}`;
}

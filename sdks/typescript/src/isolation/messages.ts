/** The messages between a worker and the process or thread that runs a handler for it. */
import {
  describe,
  type ErrorDetails,
  InterruptedError,
  type Interruption,
  isError,
  messageOf,
  PermanentError,
  type Problem,
  ReleaseError,
  releasesTask,
  releasingTask,
  RetryError,
} from "../errors.js";
import type { Job, JobCalls, NewArtifact } from "../handlers.js";
import type { LinkData, LinkRequests } from "../job-calls.js";
import type { Lines } from "../logs.js";
import { detailsOf, withDetails } from "../stacks.js";

export type JobData = Omit<Job, "signal" | "interruption" | "progress" | "log" | "attach" | keyof JobCalls>;

/** A call of a method of the job's `Link` in the worker. */
export interface LinkRequest {
  type: "request";
  number: number;
  name: keyof LinkRequests;
  input: unknown[];
}

export type LinkAnswer = { type: "answer"; number: number } & (
  | { value: unknown }
  | { problem: Problem; releasesTask: boolean }
  | { error: SentError }
);

export type ToChild =
  | { type: "run"; module: string; name: string; payload: unknown; job: JobData; link: LinkData }
  | LinkAnswer
  | { type: "interrupt"; reason: Interruption };

/** `memoryBytes` is the resident memory of a process, or the used heap of a thread. */
export type Ending = ({ type: "returned"; json: string } | { type: "threw"; error: SentError }) & { memoryBytes: number };

export type FromChild =
  | Ending
  | LinkRequest
  /** The module is imported, and the first task starts. */
  | { type: "loaded" }
  | { type: "progress"; percent: number; text: string | undefined }
  | { type: "log"; lines: Lines }
  | { type: "attach"; artifact: NewArtifact }
  /** The running task has failed with an uncaught exception. */
  | { type: "uncaught"; error: SentError }
  /** An uncaught exception does not belong to the running task. `owner` is the ended task whose code threw it. */
  | { type: "stray"; error: SentError; owner: Pick<Job, "id" | "queue"> | undefined };

/** The application can write to the same channel, for example `process.send("ready")` for a process manager. */
export function wrap(message: FromChild): object {
  return { codeqIsolation: message };
}

/** Returns `undefined` for a message of the application. */
export function unwrap(data: unknown): FromChild | undefined {
  return (data as { codeqIsolation?: FromChild } | null | undefined)?.codeqIsolation;
}

/** An error as data. A copied error would lose its class, which decides what happens to the task. */
export interface SentError {
  kind: "permanent" | "retry" | "release" | "other";
  name: string;
  message: string;
  details: ErrorDetails;
  stack?: string | undefined;
  cause?: string | undefined;
  delayMs?: number | undefined;
  releasesTask?: boolean;
}

export function sendError(error: unknown): SentError {
  const details = detailsOf(error);
  if (!isError(error)) return { kind: "other", name: "Error", message: describe(error), details };
  const name = error instanceof InterruptedError ? "AbortError" : error.name;
  const cause = error.cause === undefined ? undefined : describe(error.cause);
  const sent = { name, message: messageOf(error), details, stack: error.stack, cause, releasesTask: releasesTask(error) };
  if (error instanceof RetryError) return { ...sent, kind: "retry", delayMs: error.delayMs };
  if (error instanceof ReleaseError) return { ...sent, kind: "release", delayMs: error.delayMs };
  return { ...sent, kind: error instanceof PermanentError ? "permanent" : "other" };
}

export function receiveError({ kind, name, message, details, stack, cause, delayMs, releasesTask: isMarked }: SentError): Error {
  const makers = {
    permanent: () => new PermanentError(message),
    retry: () => new RetryError(message, { delayMs }),
    release: () => new ReleaseError(message, { delayMs }),
    other: () => new Error(message),
  };
  const error = withDetails(Object.assign(makers[kind](), { name, stack }, cause === undefined ? {} : { cause }), details);
  return isMarked ? releasingTask(error) : error;
}

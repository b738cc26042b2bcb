/** The messages between a worker and the process or thread that runs a handler for it. */
import {
  describe,
  type ErrorDetails,
  InterruptedError,
  type Interruption,
  isError,
  PermanentError,
  ReleaseError,
  RetryError,
} from "../errors.js";
import type { Job, NewArtifact } from "../handlers.js";
import { detailsOf, withDetails } from "../stacks.js";

export type JobData = Omit<Job, "signal" | "interruption" | "progress" | "attach">;

export type ToChild =
  | { type: "run"; module: string; name: string; payload: unknown; job: JobData }
  | { type: "interrupt"; reason: Interruption };

/** `memoryBytes` is the resident memory of a process, or the used heap of a thread. */
export type Ending = ({ type: "returned"; json: string } | { type: "threw"; error: SentError }) & { memoryBytes: number };

export type FromChild = Ending | { type: "progress"; percent: number; text: string | undefined } | { type: "attach"; artifact: NewArtifact };

/** An error as data. A copied error would lose its class, which decides what happens to the task. */
export interface SentError {
  kind: "permanent" | "retry" | "release" | "other";
  name: string;
  message: string;
  details: ErrorDetails;
  stack?: string | undefined;
  cause?: string | undefined;
  delayMs?: number | undefined;
}

export function sendError(error: unknown): SentError {
  const details = detailsOf(error);
  if (!isError(error)) return { kind: "other", name: "Error", message: describe(error), details };
  const name = error instanceof InterruptedError ? "AbortError" : error.name;
  const cause = error.cause === undefined ? undefined : describe(error.cause);
  const sent = { name, message: error.message, details, stack: error.stack, cause };
  if (error instanceof RetryError) return { ...sent, kind: "retry", delayMs: error.delayMs };
  if (error instanceof ReleaseError) return { ...sent, kind: "release", delayMs: error.delayMs };
  return { ...sent, kind: error instanceof PermanentError ? "permanent" : "other" };
}

export function receiveError({ kind, name, message, details, stack, cause, delayMs }: SentError): Error {
  const makers = {
    permanent: () => new PermanentError(message),
    retry: () => new RetryError(message, { delayMs }),
    release: () => new ReleaseError(message, { delayMs }),
    other: () => new Error(message),
  };
  return withDetails(Object.assign(makers[kind](), { name, stack }, cause === undefined ? {} : { cause }), details);
}

/** The type and the stack of a thrown error, which the server keeps beside its message. */
import { describe, type ErrorDetails, isError, PermanentError, RetryError } from "./errors.js";

/** The server's limits. */
const TYPE_BYTES_MAX = 256;
const STACK_BYTES_MAX = 32 << 10;
/** Room for the line that replaces the middle of a stack. */
const GAP_BYTES_MAX = 64;
/** Limit of errors in a stack. Causes can form a cycle. */
const ERRORS_MAX = 16;

/** The member with the details of an error that was copied from another process. Both builds of the package know it. */
const ORIGINAL = Symbol.for("codeq.ErrorDetails");

/** Returns the details of what a handler threw. An outcome with a mere text has none. Never throws. */
export function detailsOf(thrown: unknown): ErrorDetails {
  try {
    if (!isError(thrown)) return {};
    if (ORIGINAL in thrown) return thrown[ORIGINAL] as ErrorDetails;
    const origin = isOutcome(thrown) ? thrown.cause : thrown;
    if (!isError(origin)) return {};
    const type = Buffer.from(typeOf(origin));
    return { errorType: type.toString("utf8", 0, boundary(type, TYPE_BYTES_MAX)), errorStack: cutMiddle(stackOf(thrown)) };
  } catch {
    // The error has a getter that throws.
    return {};
  }
}

/** Gives the copy of an error the details of its original. */
export function withDetails(copy: Error, details: ErrorDetails): Error {
  return Object.defineProperty(copy, ORIGINAL, { value: details });
}

/** The types of failures that are no exception of the handler. */
type FailureType = "HandlerTimeout" | "HandlerStartTimeout" | "HandlerCrash" | "HandlerKilled";

/** Gives an error of the worker a type that says what happened. Its stack would tell the user nothing. */
export function withType(error: Error, errorType: FailureType): Error {
  return withDetails(error, { errorType });
}

/** Whether the error only says what happens to the task. A subclass also says why. */
function isOutcome(error: Error): boolean {
  const isSubclass = Object.getPrototypeOf(error.constructor) !== Error;
  return (error instanceof PermanentError || error instanceof RetryError) && !isSubclass;
}

/** A subclass often inherits its `name`. The errors of general classes, such as an `AbortError`, differ only in it. */
function typeOf(error: Error): string {
  const { name } = error.constructor;
  return ["", "Error", "DOMException"].includes(name) ? error.name : name;
}

/** Unlike `inspect`, this omits the other members of the errors, which can hold a whole request with its credentials. */
function stackOf(first: Error): string {
  const parts: { label: string; error: unknown }[] = [{ label: "", error: first }];
  const add = (label: string, error: unknown): void => {
    if (error !== undefined && parts.length < ERRORS_MAX && parts.every((part) => part.error !== error)) parts.push({ label, error });
  };
  for (const { error } of parts) {
    if (isError(error)) add("[cause]: ", error.cause);
    if (error instanceof AggregateError) for (const [place, inner] of error.errors.entries()) add(`[errors][${place}]: `, inner);
  }
  return parts.map(({ label, error }) => label + (isError(error) && error.stack ? error.stack : describe(error, 0))).join("\n");
}

/** The conversion to bytes also replaces half of a surrogate pair, which the server would refuse. */
function cutMiddle(stack: string): string {
  const bytes = Buffer.from(stack);
  if (bytes.length <= STACK_BYTES_MAX) return bytes.toString();
  const half = (STACK_BYTES_MAX - GAP_BYTES_MAX) / 2;
  const gapStart = boundary(bytes, half);
  const gapEnd = boundary(bytes, bytes.length - half);
  return `${bytes.toString("utf8", 0, gapStart)}\n... ${gapEnd - gapStart} bytes are missing ...\n${bytes.toString("utf8", gapEnd)}`;
}

/** Returns the last position up to `position` that is not within a character. */
function boundary(utf8: Buffer, position: number): number {
  return ((utf8[position] ?? 0) & 0xc0) === 0x80 ? boundary(utf8, position - 1) : position;
}

/** Checks new tasks and writes their requests. */
import { randomUUID } from "node:crypto";
import { inspect } from "node:util";

import type { Call } from "./calls.js";
import { CodeqError, describe } from "./errors.js";
import type { CreateOptions } from "./task.js";

/** Default limit of tasks in a batch on the server. */
const BATCH_MAX = 100;
/** Limit for the bytes of a batch: a quarter of the server's limit for bodies. */
export const BATCH_BYTES_MAX = 4 << 20;
/** The largest payload that a server can be configured to accept. A server may close the connection before it has read a larger one. */
const PAYLOAD_BYTES_MAX = 3 << 20;

/** A new task as a JSON object. */
export interface Draft {
  readonly json: string;
  /** Whether it has an idempotency key. The others get one of the client's session. */
  readonly isKeyed: boolean;
}

/** Prepares an idempotent POST request. The server forwards it to the leader instead of redirecting the client. */
export function post(path: string, body: string): Call {
  return { method: "POST", path: `${path}?redirect=false`, body, isIdempotent: true };
}

/** Returns the request body of a new task. JSON would turn invalid numbers and dates into `null`, so they are checked here. */
export function draft(queue: string, payload: unknown, options: CreateOptions): Draft {
  const { priority, runAt, expiresAt, maxAttempts } = options;
  const { idempotencyMode, orderingKey, fairnessKey, backoff, labels } = options;
  // A mode binds the key to its task, which the keys of a session are not.
  const idempotencyKey = options.idempotencyKey ?? (idempotencyMode === undefined ? undefined : randomUUID());
  if (typeof queue !== "string") {
    throw new CodeqError("invalid_command", "the name of the queue must be a string", { field: "command" });
  }
  checkNumber("priority", priority, 0, 9);
  checkNumber("maxAttempts", maxAttempts, 1);
  checkDate("runAt", runAt, "invalid_run_at");
  checkDate("expiresAt", expiresAt);
  const times = {
    delaySeconds: seconds("delayMs", options.delayMs, 0, "invalid_delay"),
    expiresInSeconds: seconds("expiresInMs", options.expiresInMs, 1),
    attemptTimeoutSeconds: seconds("attemptTimeoutMs", options.attemptTimeoutMs, 1_000),
  };
  const retry = backoff && {
    policy: backoff.policy,
    baseSeconds: seconds("backoff.baseMs", backoff.baseMs, 0),
    maxSeconds: seconds("backoff.maxMs", backoff.maxMs, 0),
  };
  const json = payloadJson(payload);
  const bytes = Buffer.byteLength(json);
  if (bytes > PAYLOAD_BYTES_MAX) {
    throw new CodeqError("payload_too_large", `the payload has ${bytes} bytes, no server accepts more than ${PAYLOAD_BYTES_MAX}`, {
      field: "payload",
    });
  }
  const keys = { idempotencyKey, idempotencyMode, orderingKey, fairnessKey };
  const rest = JSON.stringify({ command: queue, priority, runAt, expiresAt, maxAttempts, ...times, ...keys, retry, labels });
  return { json: `${rest.slice(0, -1)},"payload":${json}}`, isKeyed: idempotencyKey !== undefined };
}

function payloadJson(payload: unknown): string {
  let json: unknown;
  let cause: unknown;
  try {
    json = JSON.stringify(payload ?? null);
  } catch (error) {
    cause = error;
  }
  if (typeof json === "string") return json;
  const why = cause === undefined ? `it is a ${typeof payload}` : describe(cause);
  throw new CodeqError("invalid_body", `JSON cannot represent the payload: ${why}`, { field: "payload", cause });
}

/** Refuses a number outside of a range. */
export function checkNumber(field: string, value: unknown, min: number, max = Infinity, code = "invalid_field"): void {
  if (value === undefined || (typeof value === "number" && value >= min && value <= max)) return;
  const range = max === Infinity ? `a number of at least ${min}` : `a number from ${min} to ${max}`;
  throw new CodeqError(code, `${field} must be ${range}, not ${inspect(value)}`, { field });
}

function checkDate(field: string, value: unknown, code = "invalid_field"): void {
  if (value === undefined || (value instanceof Date && Number.isFinite(value.getTime()))) return;
  throw new CodeqError(code, `${field} must be a valid Date`, { field });
}

/** Checks a duration and converts it to seconds, the unit of requests. */
function seconds(field: string, ms: number | undefined, min: number, code?: string): number | undefined {
  checkNumber(field, ms, min, Infinity, code);
  return ms === undefined ? undefined : Math.round(ms) / 1000;
}

/** Returns the number of items from `start` on that fit into one request. */
export function batchLength(items: readonly { json: string }[], start = 0): number {
  let bytes = 0;
  let length = 0;
  while (length < Math.min(items.length - start, BATCH_MAX)) {
    bytes += Buffer.byteLength(items[start + length]!.json);
    if (bytes > BATCH_BYTES_MAX) break;
    length += 1;
  }
  return Math.max(length, 1);
}

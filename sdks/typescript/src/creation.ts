/** Checks new tasks and writes them as JSON. */
import { inspect } from "node:util";

import { checkDate, checkNames, checkNumber, seconds } from "./checks.js";
import { CodeqError, describe } from "./errors.js";
import { type JsonSettings, stringify } from "./json.js";
import { randomKey } from "./random.js";
import type { Backoff, CreateOptions, Trace } from "./task.js";
import { warnOnce } from "./warnings.js";

/** Default limit of items in a request on the server. */
const BATCH_MAX = 100;
/** Limit for the bytes of a request with many items: a quarter of the server's limit for bodies. */
const BATCH_BYTES_MAX = 4 << 20;
/** The largest payload that a server can be configured to accept. A server may close the connection before it has read a larger one. */
const PAYLOAD_BYTES_MAX = 3 << 20;

const OPTIONS: Record<keyof CreateOptions | "retryMs", true> = {
  priority: true,
  delayMs: true,
  runAt: true,
  maxAttempts: true,
  idempotencyKey: true,
  idempotencyMode: true,
  orderingKey: true,
  fairnessKey: true,
  backoff: true,
  expiresInMs: true,
  expiresAt: true,
  attemptTimeoutMs: true,
  labels: true,
  webhook: true,
  trace: true,
  retryMs: true,
};
/** Options of other libraries and of the HTTP API, with what replaces them here. */
const MISTAKES = {
  delay: "delayMs",
  delaySeconds: "delayMs",
  attempts: "maxAttempts",
  retries: "maxAttempts",
  retry: "backoff",
  jobId: "idempotencyKey",
  deduplication: "idempotencyKey",
  timeout: "attemptTimeoutMs",
  attemptTimeoutSeconds: "attemptTimeoutMs",
  expiresInSeconds: "expiresInMs",
  repeat: "codeq.schedules",
  cron: "codeq.schedules",
  parent: "codeq.batches",
  dependsOn: "codeq.batches",
  dependsOnAll: "codeq.batches",
};
const BACKOFF_OPTIONS: Record<keyof Backoff, true> = { policy: true, baseMs: true, maxMs: true };
const BACKOFF_MISTAKES = { type: "policy", delay: "baseMs", baseSeconds: "baseMs", maxSeconds: "maxMs" };

/** A task that is about to be created. */
export interface NewTask {
  queue: string;
  payload: unknown;
  options: CreateOptions;
}

/** A new task as a JSON object. */
export interface Draft {
  readonly json: string;
  /** The payload in `json`. */
  readonly payloadJson: string;
  /** The field that gets a key of the client's session, if the task needs one. */
  readonly sessionField: "idempotencyKey" | "sessionKey" | undefined;
  readonly trace: Trace | undefined;
}

export function draft({ queue, payload, options }: NewTask, settings: JsonSettings): Draft {
  if (typeof queue !== "string") {
    throw new CodeqError("invalid_command", "the name of the queue must be a string", { field: "command" });
  }
  // A mode binds the key to its task, which the keys of a session are not.
  const idempotencyKey = options.idempotencyKey ?? (options.idempotencyMode === undefined ? undefined : randomKey());
  if (options.idempotencyMode && options.idempotencyMode !== "window" && idempotencyKey !== options.idempotencyKey) {
    const detail = "idempotencyMode has no effect without an idempotencyKey, so each call creates a task; pass a key too";
    warnOnce({ field: "idempotencyMode", detail });
  }
  // Most tasks have no options, and their conversion is a noticeable part of a creation.
  const fields = Object.keys(options).length === 0 ? { command: queue } : { ...taskFields(options), command: queue, idempotencyKey };
  const payloadJson = writePayload(payload, settings);
  const json = withPayloadJson(fields, payloadJson);
  return { json, payloadJson, sessionField: sessionFieldOf(idempotencyKey, options), trace: checkTrace(options.trace) };
}

function sessionFieldOf(idempotencyKey: string | undefined, { idempotencyMode }: CreateOptions): Draft["sessionField"] {
  if (idempotencyKey === undefined) return "idempotencyKey";
  // Without a session, a late copy of the request would replace a newer task.
  return idempotencyMode === "debounce" ? "sessionKey" : undefined;
}

/** Converts the options of a task to the fields of a request. */
export function taskFields(options: CreateOptions): object {
  const { priority, runAt, expiresAt, maxAttempts, backoff } = options;
  const { idempotencyKey, idempotencyMode, orderingKey, fairnessKey, labels, webhook } = options;
  checkNames(options, OPTIONS, MISTAKES);
  checkNumber("priority", priority, 0, 9);
  checkNumber("maxAttempts", maxAttempts, 1);
  checkTypes(options);
  checkDate("runAt", runAt, "invalid_run_at");
  checkDate("expiresAt", expiresAt);
  return {
    priority,
    runAt,
    expiresAt,
    maxAttempts,
    delaySeconds: finiteSeconds("delayMs", options.delayMs, 0, "invalid_delay"),
    expiresInSeconds: finiteSeconds("expiresInMs", options.expiresInMs, 1),
    attemptTimeoutSeconds: finiteSeconds("attemptTimeoutMs", options.attemptTimeoutMs, 1_000),
    idempotencyKey,
    idempotencyMode,
    orderingKey,
    fairnessKey,
    retry: backoff && retryFields(backoff),
    labels,
    webhook,
  };
}

/** The server refuses a wrong type too, but without the name of the field, and with the other tasks of a shared request. */
function checkTypes(options: CreateOptions): void {
  const refuse = (field: keyof CreateOptions, kind: string): never => {
    throw new CodeqError("invalid_body", `${field} must be ${kind}, not ${inspect(options[field])}`, { status: 400, field });
  };
  for (const field of ["idempotencyKey", "idempotencyMode", "orderingKey", "fairnessKey", "webhook"] as const) {
    const value: unknown = options[field];
    // JSON writes some objects as strings, such as a URL.
    if (value !== undefined && typeof value !== "string" && !/^("|null)/.test(stringify(value, { hasBigints: true }) ?? "null")) {
      refuse(field, "a string");
    }
  }
  for (const field of ["priority", "maxAttempts"] as const) if ((options[field] ?? 0) % 1 > 0) refuse(field, "an integer");
}

function finiteSeconds(field: string, ms: number | undefined, min: number, code?: string): number | undefined {
  if (ms !== Infinity) return seconds(field, ms, min, code);
  warnOnce({ field, detail: `the option ${field} is Infinity and has no effect` });
  return undefined;
}

function retryFields(backoff: Backoff): object | undefined {
  if (typeof backoff !== "object") {
    warnOnce({ field: "backoff", detail: "the option backoff has no effect; use { policy, baseMs, maxMs }" });
    return undefined;
  }
  checkNames(backoff, BACKOFF_OPTIONS, BACKOFF_MISTAKES, "backoff.");
  return {
    policy: backoff.policy,
    baseSeconds: finiteSeconds("backoff.baseMs", backoff.baseMs, 0),
    maxSeconds: finiteSeconds("backoff.maxMs", backoff.maxMs, 0),
  };
}

/** Returns the JSON object that has `fields` and the member `payload`. */
export function withPayload(fields: object, payload: unknown, settings: JsonSettings): string {
  return withPayloadJson(fields, writePayload(payload, settings));
}

function withPayloadJson(fields: object, json: string): string {
  const bytes = Buffer.byteLength(json);
  if (bytes > PAYLOAD_BYTES_MAX) {
    const text = `the payload has ${bytes} bytes, no server accepts more than ${PAYLOAD_BYTES_MAX}`;
    throw new CodeqError("payload_too_large", text, { field: "payload" });
  }
  const rest = JSON.stringify(fields);
  return `${rest.slice(0, -1)}${rest === "{}" ? "" : ","}"payload":${json}}`;
}

function writePayload(payload: unknown, settings: JsonSettings): string {
  let cause: unknown;
  try {
    const json = stringify(payload ?? null, settings);
    if (json !== undefined) return json;
  } catch (error) {
    cause = error;
  }
  const why = cause === undefined ? `it is a ${typeof payload}` : describe(cause);
  throw new CodeqError("invalid_body", `JSON cannot represent the payload: ${why}`, { field: "payload", cause });
}

export function checkTrace(trace: Trace | undefined): Trace | undefined {
  if (trace === undefined || !/[^\x20-\x7e]/.test(trace.parent + (trace.state ?? ""))) return trace;
  throw new CodeqError("invalid_field", "the trace has a character that no header can contain", { field: "trace" });
}

/** Asks the server not to repeat payloads and results in its answer. */
export const MINIMAL_ANSWER = { prefer: "return=minimal" };

export function traceHeaders(trace: Trace | undefined): Record<string, string> | undefined {
  return trace && { traceparent: trace.parent, ...(trace.state ? { tracestate: trace.state } : {}) };
}

/** Returns the number of items from `start` on that fit into one request. The tasks of a request have one trace. */
export function batchLength(items: readonly { json: string; trace?: Trace | undefined }[], start = 0): number {
  const trace = items[start]?.trace;
  let bytes = 0;
  let length = 0;
  while (length < Math.min(items.length - start, BATCH_MAX)) {
    const item = items[start + length]!;
    bytes += Buffer.byteLength(item.json);
    if (bytes > BATCH_BYTES_MAX || item.trace?.parent !== trace?.parent || item.trace?.state !== trace?.state) break;
    length += 1;
  }
  return Math.max(length, 1);
}

/**
 * The functions of a job for its saved state and its batch. They run beside the handler, which can be in another process,
 * and reach the server through a `Link`.
 */
import { createHash, type Hash } from "node:crypto";

import type { AnyTask, Content } from "./api/batch-requests.js";
import type { Batch, BatchResult, BatchResultOptions } from "./api/batches.js";
import { checkNamesStrictly } from "./checks.js";
import { CodeqError, PermanentError } from "./errors.js";
import type { ChildBatchOptions, ChildOptions, Job, JobCalls } from "./handlers.js";
import { type JsonSettings, parse, stringify } from "./json.js";
import type { Lines } from "./logs.js";
import { guarded } from "./missing-results.js";
import { type Part, partKey, split, textOf } from "./parts.js";

/** The server's limit for a name in the saved state. */
const NAME_BYTES_MAX = 128;
/** The server's limit for the names and values of the saved state. */
export const STATE_BYTES_MAX = 64 << 10;
export const STATE_TOO_LARGE = "state_too_large";

/** What identifies a request that adds children. */
interface RequestKey {
  key: string;
  /** Whether the handler has chosen `key`. Then the server does not compare the tasks with those of other requests. */
  isGiven: boolean;
  batchKey?: string | undefined;
}

/** The members of a request that adds children, besides the children. */
export type ChildRequest = RequestKey & Pick<ChildOptions, "whenFull">;

/** The requests of an attempt. */
export interface LinkRequests {
  /** Also puts the value into `state`. */
  save(name: string, json: string): Promise<void>;
  addTasks(tasks: readonly AnyTask[], request: ChildRequest): Promise<void>;
  addBatch(batch: Content, request: ChildRequest): Promise<Batch>;
  results(cursor: string | undefined, options: BatchResultOptions): Promise<{ results: BatchResult[]; nextCursor?: string }>;
}

export interface LinkData {
  /** The saved values as JSON, so that a handler cannot change the state through a value. */
  readonly state: Map<string, string>;
  /** The names of the steps that the attempt has begun. */
  readonly steps: Set<string>;
  readonly settings: JsonSettings;
}

export type Link = LinkRequests & LinkData;

/** The member of a job that returns its link. Both builds of the package know it. */
export const LINK = Symbol.for("codeq.JobLink");
/** The member of a job that takes the finished lines of an isolated handler. */
export const LOG = Symbol.for("codeq.JobLog");
/** The member of a job with an object that identifies its worker. */
export const WORKER = Symbol.for("codeq.JobWorker");
export type LinkedJob = Job & { [LINK]?: () => Link; [LOG]?: (lines: Lines) => void; [WORKER]?: object };

/** Returns the functions of a job. Only a handler that calls one needs the link. */
export function jobCalls(link: () => Link): JobCalls {
  return {
    saved: (name) => saved(link(), name) as never,
    save: (name, value) => save(link(), name, value),
    step: (name, run) => step(link(), name, run) as never,
    addTasks: (tasks, options = {}) => addTasks(link(), tasks, options),
    addBatch: (tasks, options = {}) => addBatch(link(), tasks, options),
    batchResults: (options = {}) => batchResults(link(), options) as never,
  };
}

function saved({ state, settings }: Link, name: string): unknown {
  const json = state.get(name);
  return json === undefined ? undefined : parse(json, settings.hasBigints);
}

async function save(link: Link, name: string, value: unknown): Promise<void> {
  checkName(name);
  const permanent = (cause: unknown): Error => new PermanentError(`cannot save ${JSON.stringify(name)}`, { cause });
  let json: string;
  try {
    json = valueJson(name, value, link.settings);
  } catch (cause) {
    throw permanent(cause);
  }
  try {
    await link.save(name, json);
  } catch (error) {
    throw error instanceof CodeqError && error.code === STATE_TOO_LARGE ? permanent(error) : error;
  }
}

function valueJson(name: string, value: unknown, settings: JsonSettings): string {
  const json = stringify(value ?? null, settings);
  if (json === undefined) throw new TypeError(`JSON cannot represent a ${typeof value}`);
  const bytes = Buffer.byteLength(name) + Buffer.byteLength(json);
  // A server may close the connection before it has read a large body.
  if (bytes > STATE_BYTES_MAX) throw new CodeqError(STATE_TOO_LARGE, `the value has ${bytes} bytes, the limit is ${STATE_BYTES_MAX}`);
  return json;
}

async function step(link: Link, name: string, run: () => unknown): Promise<unknown> {
  checkName(name);
  if (link.steps.has(name)) {
    const text = `this attempt already has a step ${JSON.stringify(name)}; give each step its own name`;
    throw new CodeqError("invalid_field", text, { field: "name" });
  }
  link.steps.add(name);
  if (!link.state.has(name)) await save(link, name, await run());
  return saved(link, name);
}

function checkName(name: string): void {
  if (name !== "" && Buffer.byteLength(name) <= NAME_BYTES_MAX) return;
  throw new CodeqError("invalid_field", `the name ${JSON.stringify(name)} must have 1 to ${NAME_BYTES_MAX} bytes`, { field: "name" });
}

const KEY_MISTAKES = { idempotencyKey: "key" };

async function addTasks(link: Link, tasks: Iterable<AnyTask> | AsyncIterable<AnyTask>, options: ChildOptions): Promise<void> {
  checkNamesStrictly(options, { key: true, whenFull: true }, KEY_MISTAKES);
  const digest = createHash("sha256");
  for await (const part of split(tasks)) {
    if (part.tasks.length > 0) await link.addTasks(part.tasks, { ...keyOf(part, options, digest), whenFull: options.whenFull });
  }
}

async function addBatch<H>(link: Link, tasks: readonly AnyTask[], options: ChildBatchOptions<H>): Promise<Batch> {
  checkNamesStrictly(options, { key: true, batchKey: true, name: true, labels: true, callbacks: true, whenFull: true }, KEY_MISTAKES);
  const { name, labels, callbacks, batchKey, whenFull } = options;
  const batch: Content = { tasks, callbacks, fields: { name, labels } };
  const called = Object.entries(batch.callbacks ?? {}).map(([when, task]) => [when, task && textOf(task)]);
  const digest = createHash("sha256").update(JSON.stringify({ name, labels, called, batchKey }));
  return link.addBatch(batch, { ...keyOf({ number: 1, texts: tasks.map(textOf) }, options, digest), batchKey, whenFull });
}

/**
 * The default key is a digest of the tasks as the handler gave them, in any order. It covers all parts so far, so equal
 * parts of one list have different keys. Stored batches have recorded this key, so it must not change.
 */
function keyOf({ number, texts }: Pick<Part, "number" | "texts">, { key }: ChildOptions, digest: Hash): RequestKey {
  if (key !== undefined) return { key: partKey("key", key, number), isGiven: true };
  return { key: digest.update(`[${texts.toSorted().join(",")}]`).copy().digest("hex"), isGiven: false };
}

async function* batchResults(link: Link, options: BatchResultOptions): AsyncGenerator<BatchResult, void> {
  let cursor: string | undefined;
  do {
    const page = await link.results(cursor, options);
    yield* page.results.map((row) => guarded(row));
    cursor = page.nextCursor;
  } while (cursor !== undefined);
}

/**
 * Splits a list of any length into the requests that add it to a batch. Only one part is in memory at a time. The parts
 * depend only on the tasks as the caller gave them, not on middleware. So a repeated call has the same parts.
 */
import type { AnyTask } from "./api/batch-requests.js";
import { CodeqError, describe } from "./errors.js";
import { stringify } from "./json.js";

/** The server's limit for the tasks in a request. */
const TASKS_MAX = 10_000;
/** Limit for the tasks of a part as JSON. It leaves room for callbacks and for what middleware adds. */
const BYTES_MAX = 3 << 20;
/** The server's limit for a key, less room for the number of a part. */
const KEY_BYTES_MAX = 120;

/** The tasks of one request. */
export interface Part {
  number: number;
  tasks: AnyTask[];
  /** The `textOf` each task. */
  texts: string[];
  isLast: boolean;
}

/** Yields the parts of a list. An empty list has one empty part. */
export async function* split(tasks: Iterable<AnyTask> | AsyncIterable<AnyTask>): AsyncGenerator<Part, void> {
  let part: Part = { number: 1, tasks: [], texts: [], isLast: false };
  let partBytes = 0;
  for await (const task of tasks) {
    const text = textOf(task);
    const bytes = Buffer.byteLength(text);
    if (part.tasks.length === TASKS_MAX || (part.tasks.length > 0 && partBytes + bytes > BYTES_MAX)) {
      yield part;
      part = { number: part.number + 1, tasks: [], texts: [], isLast: false };
      partBytes = 0;
    }
    part.tasks.push(task);
    part.texts.push(text);
    partBytes += bytes;
  }
  yield { ...part, isLast: true };
}

/** Returns a task as JSON, without its trace, which differs between attempts. */
export function textOf(task: AnyTask): string {
  try {
    return stringify({ ...task, trace: undefined }, { hasBigints: true })!;
  } catch (cause) {
    throw new CodeqError("invalid_body", `JSON cannot represent the payload: ${describe(cause)}`, { field: "payload", cause });
  }
}

/** Returns the key of a part, given that of the whole list. `field` is the name of the option. */
export function partKey(field: string, key: string, number: number): string {
  const bytes = Buffer.byteLength(key);
  if (bytes > 0 && bytes <= KEY_BYTES_MAX) return `${key}#${number}`;
  throw new CodeqError("invalid_field", `${field} must have 1 to ${KEY_BYTES_MAX} bytes, not ${bytes}`, { field });
}

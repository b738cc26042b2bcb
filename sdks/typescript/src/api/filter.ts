/** The filter that selects tasks in lists and in operations on many tasks. */
import { checkDate } from "../checks.js";
import { CodeqError } from "../errors.js";
import type { State } from "../task.js";
import type { BatchFilter } from "./batches.js";
import type { Query } from "./routes.js";

/** A task must match all members. A list ignores a member that is `undefined`, and an operation refuses it. */
export interface TaskFilter {
  queue?: string | readonly string[];
  state?: State | readonly State[];
  ids?: readonly string[];
  labels?: Readonly<Record<string, string>>;
  workerId?: string;
  /** The process that holds the task, such as `web-1:4711`. */
  instance?: string;
  /** The short id that the dashboard and the command line show. */
  shortId?: string;
  /** 2 to 200 characters of the payload, in any case. */
  payloadContains?: string;
  /** Values in the payload by their paths: `{ "order.id": 100015 }`. A path through an array matches any item. */
  payloadFields?: Readonly<Record<string, string | number | bigint | boolean | null>>;
  scheduleId?: string;
  /** A batch, with the batches that its tasks have added. */
  batchId?: string;
  idempotencyKey?: string;
  /** A number, or a range such as `3-5`. */
  priority?: number | `${number}-${number}`;
  attempts?: number | `${number}-${number}`;
  createdAfter?: Date;
  createdBefore?: Date;
  finishedAfter?: Date;
  finishedBefore?: Date;
  runAfter?: Date;
  runBefore?: Date;
  errorContains?: string;
  /** The group of a dead letter. */
  fingerprint?: string;
  /** The label that the queue's policy gives its dead letters. */
  topic?: string;
}

/** @internal The parameters with which a list includes all earlier changes. A busy server otherwise returns an older one. */
export const CURRENT: Query = { consistency: "linearizable", wait: "10s" };

/** @internal Converts a filter to parameters. The server refuses unknown ones. */
export function filterQuery(filter: (TaskFilter | BatchFilter) & Pick<TaskFilter, "queue" | "payloadFields">): Query {
  const { queue, labels = {}, payloadFields, ...rest } = filter;
  const payloadField = payloadFields && Object.entries(payloadFields).map(([path, value]) => `${path}:${String(value)}`);
  for (const [field, value] of Object.entries({ queue, payloadFields: payloadField, ...rest })) {
    if (value instanceof Date) checkDate(field, value);
    // Without a parameter, the filter would select all tasks.
    if (Array.isArray(value) && value.length === 0) throw new CodeqError("invalid_field", `${field} must not be empty`, { field });
  }
  const label = Object.entries(labels).map(([name, value]) => `${name}:${value}`);
  return { command: queue, label: label.length > 0 ? label : undefined, payloadField, ...rest };
}

/** @internal Converts a filter for an operation. It sends each given member, so that the server refuses one without a value. */
export function filterBody(filter: TaskFilter): object {
  const { command, label, payloadField, ...rest } = filterQuery(filter);
  return undefinedAsNull({
    ...("queue" in filter && { command }),
    ...("labels" in filter && { label }),
    ...("payloadFields" in filter && { payloadField }),
    ...rest,
  });
}

/** @internal JSON omits a member that is `undefined`, and an operation without that condition would select more tasks. */
export function undefinedAsNull(conditions: object): object {
  return Object.fromEntries(Object.entries(conditions).map(([name, value]) => [name, value ?? null]));
}

/** Dead letters: the tasks whose last attempt has failed. */
import { seconds } from "../checks.js";
import type { Task, TaskRecord, WhenFull } from "../task.js";
import { CURRENT, filterBody, filterQuery, type TaskFilter } from "./filter.js";
import type { Operation, OperationOptions } from "./operations.js";
import type { ListOptions } from "./list-options.js";
import { pathOf, type Routes } from "./routes.js";

export type DeadFilter = Omit<TaskFilter, "state">;

export interface RedriveOptions {
  /** Whether the attempts count from 0 again. */
  attempts?: "reset" | "keep";
  delayMs?: number;
  priority?: number;
  /** What happens to the saved steps. By default, only a changed payload clears them. */
  savedState?: "keep" | "clear";
  /** Ignores unique keys, the order, the size limit and the state of the batch. Default: false. */
  force?: boolean;
}

export interface BulkRedriveOptions extends RedriveOptions, OperationOptions {
  whenFull?: WhenFull;
}

/** Dead letters of one queue with the same error. */
export interface DeadGroup {
  /** The name of the queue. */
  command: string;
  error: string;
  /** The class of the exception, if the workers reported it. */
  errorType?: string;
  /** The value of the filter `fingerprint` that selects the group. */
  fingerprint: string;
  /** The type and the message, with `<*>` where the messages differ. */
  title?: string;
  /** The application's innermost frame. */
  location?: string;
  /** Up to 10 messages, if they differ, and the number of tasks with further ones. */
  variants?: { message: string; count: number; fingerprint: string }[];
  otherCount?: number;
  count: number;
  firstAt: string;
  lastAt: string;
  sampleIds: string[];
}

export class DeadLetters {
  readonly #routes: Routes;
  readonly #taskOf: (record: TaskRecord) => Task;

  /** @internal */
  constructor(routes: Routes, taskOf: (record: TaskRecord) => Task) {
    this.#routes = routes;
    this.#taskOf = taskOf;
  }

  /** Yields the dead letters with their payloads, the latest first. */
  async *list(filter: DeadFilter = {}, options: ListOptions = {}): AsyncGenerator<Task, void> {
    const query = { ...filterQuery(filter), include: "payload" };
    const records = this.#routes.pages<TaskRecord>(pathOf("dlq"), "tasks", query, { ...options, firstQuery: CURRENT });
    for await (const record of records) yield this.#taskOf(record);
  }

  /** Returns the largest groups; with `state`, also of failed tasks. `partial` is true if they count only a part of the tasks. */
  groups(filter: TaskFilter & { limit?: number } = {}): Promise<{ groups: DeadGroup[]; partial?: boolean }> {
    return this.#routes.get(pathOf("dlq", "groups"), { ...filterQuery(filter), ...CURRENT });
  }

  /** Returns the selected dead letters to their queues. */
  async redrive(filter: DeadFilter, { delayMs, ...options }: BulkRedriveOptions = {}): Promise<Operation> {
    const delaySeconds = seconds("delayMs", delayMs, 0);
    return this.#routes.act(pathOf("dlq", "redrive"), { ...options, delaySeconds, filter: filterBody(filter) });
  }

  /** Deletes the selected dead letters. Without a condition, the server requires `all`. */
  async purge(filter: DeadFilter, { all, ...options }: OperationOptions & { all?: boolean } = {}): Promise<Operation> {
    return this.#routes.act(pathOf("dlq", "purge"), { ...options, ...(all && { all }), confirm: "purge", filter: filterBody(filter) });
  }
}

/** Operations on many tasks. The server runs them in the background. */
import { pauseMs } from "../repeat.js";
import type { RoomLimit } from "../task.js";
import { pathOf, type Routes } from "./routes.js";

export interface OperationOptions {
  /** Only counts the tasks. */
  dryRun?: boolean;
  /** The maximum number of tasks per second. Default: 100. */
  ratePerSecond?: number;
}

export interface Operation {
  operationId: string;
  kind: "dlq.redrive" | "dlq.purge" | "queue.purge" | "tasks.cancel";
  state: "RUNNING" | "STOPPED" | "SUCCEEDED" | "FAILED";
  dryRun: boolean;
  /** Numbers of tasks that it has examined, has changed, and could not change. */
  processed: number;
  changed: number;
  skipped: number;
  /** The skipped tasks by reason, such as `uniqueKey`. */
  skippedBy?: Record<string, number>;
  /** The number of changed tasks that belong to a batch. */
  inBatches?: number;
  /** The queues in which a redrive waits for room. */
  heldBy?: { command: string; limit: RoomLimit }[];
  estimatedTotal?: number;
  /** The ids of some tasks that a dry run has found. */
  sampleIds?: string[];
  error?: string;
  startedBy: string;
  startedAt: string;
  updatedAt: string;
  finishedAt?: string;
}

export class Operations {
  readonly #routes: Routes;

  /** @internal */
  constructor(routes: Routes) {
    this.#routes = routes;
  }

  get(id: string): Promise<Operation> {
    return this.#routes.get(pathOf("operations", id));
  }

  /** Yields the operations, the newest first. */
  list(filter: Partial<Pick<Operation, "kind" | "state">> = {}): AsyncGenerator<Operation, void> {
    return this.#routes.pages(pathOf("operations"), "operations", filter);
  }

  stop(id: string): Promise<Operation> {
    return this.#routes.set("POST", pathOf("operations", id, "stop"));
  }

  resume(id: string): Promise<Operation> {
    return this.#routes.set("POST", pathOf("operations", id, "resume"));
  }

  /** Waits until the operation no longer runs. */
  async wait(id: string, { signal }: { signal?: AbortSignal } = {}): Promise<Operation> {
    for (let tries = 1; ; tries += 1) {
      const operation = await this.get(id);
      if (operation.state !== "RUNNING") return operation;
      await this.#routes.calls.pause(pauseMs(tries), signal);
      signal?.throwIfAborted();
    }
  }
}

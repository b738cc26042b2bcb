/** The requests with which a handler saves its state and uses its batch. */
import { type AnyTask, BatchRequests, type Content, withMember, type Written } from "../api/batch-requests.js";
import { type Batch, type BatchResultOptions, resultsQuery } from "../api/batches.js";
import { pathOf, Routes } from "../api/routes.js";
import type { Calls } from "../calls.js";
import { CodeqError } from "../errors.js";
import type { ChildRequest, Link } from "../job-calls.js";
import { type JsonSettings, stringify } from "../json.js";
import type { Middleware } from "../middleware.js";
import { type TaskRecord, taskPath } from "../task.js";
import type { Capacity } from "./capacity.js";
import { Occurrences } from "./occurrences.js";

export class ServerLink implements Link {
  readonly state = new Map<string, string>();
  readonly steps = new Set<string>();
  readonly settings: JsonSettings;
  readonly #task: TaskRecord;
  readonly #routes: Routes;
  readonly #requests: BatchRequests;
  readonly #occurrences = new Occurrences();

  constructor(calls: Calls, middleware: readonly Middleware[], task: TaskRecord, capacity: Capacity) {
    const { hasBigints, isStrict } = calls.settings;
    this.settings = { hasBigints, isStrict };
    this.#task = task;
    this.#routes = new Routes(calls, capacity);
    this.#requests = new BatchRequests(this.#routes, middleware);
    for (const [name, value] of Object.entries(task.savedState ?? {})) this.state.set(name, stringify(value, { hasBigints })!);
  }

  async save(name: string, json: string): Promise<void> {
    const { id, leaseToken } = this.#task;
    await this.#routes.set("POST", `${taskPath(id)}/save`, withMember(JSON.stringify({ leaseToken }), "state", withMember("{}", name, json)));
    this.state.set(name, json);
  }

  async addTasks(tasks: readonly AnyTask[], { key, isGiven, whenFull }: ChildRequest): Promise<void> {
    const { id, leaseToken } = this.#task;
    const mark = isGiven ? undefined : (written: readonly Written[]) => this.#occurrences.mark(key, written);
    await this.#requests.send({ path: `${taskPath(id)}/children`, tasks, fields: { leaseToken, key, whenFull }, mark });
  }

  async addBatch(batch: Content, { key, isGiven, batchKey, whenFull }: ChildRequest): Promise<Batch> {
    const { id, leaseToken } = this.#task;
    const wrap = (json: string): string => withMember(JSON.stringify({ leaseToken, key, batchKey, whenFull }), "batch", json);
    const mark = isGiven ? undefined : (written: readonly Written[]) => new Occurrences().mark(key, written);
    return this.#requests.send({ ...batch, path: `${taskPath(id)}/children`, wrap, mark });
  }

  async results(cursor: string | undefined, options: BatchResultOptions): ReturnType<Link["results"]> {
    const { id, batchId } = this.#task;
    if (batchId === undefined) throw new CodeqError("not_in_batch", `task ${id} belongs to no batch`);
    return this.#routes.get(pathOf("batches", batchId, "results"), { ...resultsQuery(options), cursor });
  }
}

/** Batches: groups of tasks with a common end. Their tasks can depend on each other. */
import { randomUUID } from "node:crypto";

import { checkNames } from "../checks.js";
import { type NewTask, taskFields, traceHeaders, withPayload } from "../creation.js";
import type { Handlers, PayloadOf } from "../handlers.js";
import { aroundCreate, type Middleware } from "../middleware.js";
import type { CreateOptions } from "../task.js";
import { pathOf, type Routes } from "./routes.js";

/** A task that a batch creates when it reaches a state. */
export type CallbackTask<H = Handlers> = {
  [Queue in keyof H & string]: { queue: Queue; payload: PayloadOf<H[Queue]> };
}[keyof H & string] &
  Omit<CreateOptions, "idempotencyKey" | "idempotencyMode" | "trace">;

export type BatchTask<H = Handlers> = CallbackTask<H> & {
  /** The name by which later tasks depend on it. */
  name?: string;
  /** Names of earlier tasks that must complete first. */
  dependsOn?: readonly string[];
};

export interface BatchOptions<H = Handlers> {
  /** `ended`: no task runs or can start. `succeeded`: all have completed. `died`: the first has failed or is dead. */
  callbacks?: Partial<Record<"ended" | "succeeded" | "died", CallbackTask<H>>>;
  /** Whether tasks can be added until the batch is sealed. */
  open?: boolean;
  /** A repeated call with the same key has no further effect. Default: a random key. */
  idempotencyKey?: string;
}

export interface Batch {
  batchId: string;
  counts: Record<"waiting" | "active" | "completed" | "failed" | "dead" | "cancelled", number>;
  sealed: boolean;
  cancelled: boolean;
  /** The callback tasks that it has started. */
  called: { when: "ended" | "succeeded" | "died"; taskId?: string }[];
  createdAt: string;
  updatedAt: string;
}

export interface BatchMember {
  number: number;
  name?: string;
  state: "WAITING" | "ACTIVE" | "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";
  /** Present as soon as the task is in its queue. */
  taskId?: string;
}

/** A task of a batch without the types of its handler. */
type AnyTask = { queue: string; payload: unknown; name?: string; dependsOn?: readonly string[] } & CreateOptions;
type Member = NewTask & Pick<AnyTask, "name" | "dependsOn">;

interface Change {
  tasks: readonly AnyTask[];
  callbacks?: Partial<Record<string, AnyTask>> | undefined;
  /** Further members of the body, as JSON. */
  rest: string;
  idempotencyKey: string | undefined;
}

export class Batches<H = Handlers> {
  readonly #routes: Routes;
  readonly #middleware: readonly Middleware[];

  /** @internal */
  constructor(routes: Routes, middleware: readonly Middleware[]) {
    this.#routes = routes;
    this.#middleware = middleware;
  }

  /** Stores all tasks or none. */
  async create(tasks: readonly BatchTask<H>[], options: BatchOptions<H> = {}): Promise<Batch> {
    checkNames(options, { callbacks: true, open: true, idempotencyKey: true });
    const { callbacks, open, idempotencyKey } = options;
    return this.#send(pathOf("batches"), { tasks, callbacks, rest: `"open":${String(open === true)}`, idempotencyKey });
  }

  /** Adds tasks to an open batch. With `seal`, they are the last ones. */
  async add(id: string, tasks: readonly BatchTask<H>[], options: { seal?: boolean; idempotencyKey?: string } = {}): Promise<Batch> {
    checkNames(options, { seal: true, idempotencyKey: true });
    const { seal, idempotencyKey } = options;
    return this.#send(pathOf("batches", id, "tasks"), { tasks, rest: `"seal":${String(seal === true)}`, idempotencyKey });
  }

  /** Accepts no more tasks, so that an open batch can end. */
  seal(id: string): Promise<Batch> {
    return this.add(id, [], { seal: true });
  }

  get(id: string): Promise<Batch> {
    return this.#routes.get(pathOf("batches", id));
  }

  tasks(id: string): AsyncGenerator<BatchMember, void> {
    return this.#routes.pages(pathOf("batches", id, "tasks"), "tasks");
  }

  cancel(id: string): Promise<Batch> {
    return this.#routes.set("POST", pathOf("batches", id, "cancel"));
  }

  #send(path: string, { tasks, callbacks = {}, rest, idempotencyKey = randomUUID() }: Change): Promise<Batch> {
    const members = tasks.map(memberOf);
    const called = Object.entries(callbacks).flatMap(([when, task]) => (task ? [{ when, member: memberOf(task) }] : []));
    const all = [...members, ...called.map(({ member }) => member)];
    return aroundCreate(this.#middleware, all, () => {
      const parts = [rest, `"tasks":[${members.map((member) => this.#json(member)).join(",")}]`];
      if (called.length > 0) {
        parts.push(`"callbacks":{${called.map(({ when, member }) => `${JSON.stringify(when)}:${this.#json(member)}`).join(",")}}`);
      }
      const headers = { ...traceHeaders(all[0]?.options.trace), "idempotency-key": idempotencyKey };
      return this.#routes.set("POST", path, `{${parts.join(",")}}`, headers);
    });
  }

  #json({ queue, payload, options, name, dependsOn }: Member): string {
    return withPayload({ ...taskFields(options), command: queue, name, dependsOn }, payload, this.#routes.calls.settings);
  }
}

function memberOf({ queue, payload, name, dependsOn, ...options }: AnyTask): Member {
  return { queue, payload, name, dependsOn, options };
}

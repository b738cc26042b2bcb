/** Middleware: code that runs around creations and handlers, and hooks that receive the events of workers. */
import type { NewTask } from "./creation.js";
import type { Job } from "./handlers.js";
import type { CompletedEvent, WorkerEvent } from "./worker/events.js";

/** Each function is optional. The middleware that was added first is the outermost. */
export interface Middleware {
  /**
   * Runs around `create`, `createMany` and the requests that add tasks to a batch, also those of handlers. It can change the
   * members of the tasks and of their options before it calls `next`.
   */
  create?<Result>(tasks: readonly NewTask[], next: () => Promise<Result>): Promise<Result>;
  /** Runs around a handler. What it returns or throws is the outcome. `next` can get another payload. */
  handle?(payload: unknown, job: Job, next: (payload: unknown) => Promise<unknown>): Promise<unknown>;
  /** Receives the events of all workers of the client, after the server has answered. */
  onEvent?(event: WorkerEvent | CompletedEvent): void | Promise<void>;
}

/** Runs `create` within the middleware from `place` on. */
export function aroundCreate<Result>(
  middleware: readonly Middleware[],
  tasks: readonly NewTask[],
  create: () => Promise<Result>,
  place = 0,
): Promise<Result> {
  const outer = middleware[place];
  if (!outer) return create();
  const next = async (): Promise<Result> => aroundCreate(middleware, tasks, create, place + 1);
  return outer.create ? outer.create(tasks, next) : next();
}

/** Runs `handler` within the middleware from `place` on. */
export function aroundHandler(
  middleware: readonly Middleware[],
  handler: (payload: unknown, job: Job) => unknown,
  input: { payload: unknown; job: Job },
  place = 0,
): unknown {
  const outer = middleware[place];
  const { payload, job } = input;
  if (!outer) return handler(payload, job);
  const next = async (changed: unknown): Promise<unknown> =>
    await aroundHandler(middleware, handler, { payload: changed, job }, place + 1);
  return outer.handle ? outer.handle(payload, job, next) : next(payload);
}

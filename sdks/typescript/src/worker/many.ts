/** Handlers that take many tasks at once. */
import { checkNumber } from "../checks.js";
import type { Handler, Job } from "../handlers.js";
import { type LinkedJob, WORKER } from "../job-calls.js";

/** One of the tasks of a call. */
export interface Item<Payload> {
  payload: Payload;
  job: Job;
}

export interface ManyOptions {
  /** The largest number of tasks in a call. Each task takes a slot of the worker's `concurrency`. Default: 10. */
  size?: number;
  /** How long the first task waits for others. Default: 50. */
  waitMs?: number;
}

/** One result or error for each task, or nothing if all have completed without a result. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- A function without `return` must fit.
type Outcomes<Result> = readonly (Result | Error)[] | void;

interface Waiting<Payload, Result> extends Item<Payload> {
  resolve: (result: Result) => void;
  reject: (error: unknown) => void;
}

interface Group<Payload, Result> {
  readonly tasks: Waiting<Payload, Result>[];
  readonly timer: NodeJS.Timeout;
}

/** The member of a handler with its `size`. Both builds of the package know it. */
const SIZE = Symbol.for("codeq.ManySize");

/**
 * Returns a handler that gathers tasks and passes them to `handle` together. An `Error` in the returned list counts as thrown
 * for its task. An error that `handle` throws counts for all.
 */
export function many<Payload, Result = undefined>(
  handle: (items: Item<Payload>[]) => Outcomes<Result> | Promise<Outcomes<Result>>,
  { size = 10, waitMs = 50 }: ManyOptions = {},
): Handler<Payload, Promise<Result>> {
  checkNumber("size", size, 1);
  checkNumber("waitMs", waitMs, 0, 86_400_000);
  /** The open group of each worker. Workers that share the handler can belong to different tenants. */
  const groups = new Map<object | undefined, Group<Payload, Result>>();

  async function run(worker: object | undefined): Promise<void> {
    const group = groups.get(worker)!;
    groups.delete(worker);
    clearTimeout(group.timer);
    const tasks = group.tasks.filter(({ job, reject }) => {
      if (job.interruption) reject(job.signal.reason);
      return !job.interruption;
    });
    if (tasks.length === 0) return;
    try {
      const outcomes = await handle(tasks.map(({ payload, job }) => ({ payload, job })));
      if (outcomes !== undefined && outcomes.length !== tasks.length) {
        throw new Error(`the handler got ${tasks.length} tasks; it must return a list of as many results, or nothing`);
      }
      for (const [place, { resolve, reject }] of tasks.entries()) {
        const outcome = outcomes?.[place];
        if (outcome instanceof Error) reject(outcome);
        else resolve(outcome as Result);
      }
    } catch (error) {
      for (const { reject } of tasks) reject(error);
    }
  }

  const gather: Handler<Payload, Promise<Result>> = (payload, job: LinkedJob) =>
    new Promise((resolve, reject) => {
      const worker = job[WORKER];
      const group = groups.get(worker) ?? { tasks: [], timer: setTimeout(() => void run(worker), waitMs) };
      groups.set(worker, group);
      if (group.tasks.push({ payload, job, resolve, reject }) >= size) void run(worker);
    });
  return Object.assign(gather, { [SIZE]: size });
}

/** Warns if `handler` waits for more tasks than its worker runs at once. */
export function checkSize(queue: string, handler: object, concurrency: number): void {
  const size = SIZE in handler ? Number(handler[SIZE]) : 0;
  if (size <= concurrency) return;
  const text = `the handler of the queue ${queue} has the size ${size}, but the worker's concurrency is ${concurrency}`;
  process.emitWarning(`${text}, so each call waits for waitMs; raise concurrency or lower size`, "CodeqWarning");
}

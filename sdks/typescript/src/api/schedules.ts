/** Schedules: tasks that the server creates at the times of a cron expression, or at an interval. */
import { checkDate, checkNamesStrictly, seconds } from "../checks.js";
import { taskFields, withPayload } from "../creation.js";
import type { Handlers, PayloadFor, ResultOf } from "../handlers.js";
import type { JsonSettings } from "../json.js";
import type { CreateOptions, Task, TaskRecord } from "../task.js";
import { withMember } from "./batch-requests.js";
import { pathOf, type Routes } from "./routes.js";

export type ScheduleOptions = ({ cron: string; timeZone?: string } | { intervalMs: number }) & {
  /** Which runs the server makes up for after an outage. Default: `once`. */
  missed?: "once" | "all" | "skip";
  /** What happens to a run while the task of the last one has not ended. Default: `allow`. */
  overlap?: "allow" | "skip";
  /** Whether each run starts a batch, to which its task can add. `overlap` then covers the whole batch. */
  batch?: boolean;
  /** No run is earlier. The interval counts from this time, or without it from 1970. */
  startAt?: Date;
  /** No run is later. */
  endAt?: Date;
  /** Options of each task. */
  task?: Omit<CreateOptions, "delayMs" | "runAt" | "expiresAt" | "idempotencyKey" | "idempotencyMode" | "trace">;
};

/** One of the schedules of an owner. */
export type DeclaredSchedule<H = Handlers> = {
  [Queue in keyof H & string]: { queue: Queue; name: string; payload: PayloadFor<H[Queue]> };
}[keyof H & string] &
  ScheduleOptions;

export interface Declaration {
  owner: string;
  /** False if a newer list has superseded this one. */
  inEffect: boolean;
  /** The time after which a running process repeats the declaration. */
  renewAfterSeconds: number;
}

export interface Schedule {
  /** The name of the queue. */
  command: string;
  name: string;
  /** Present if the schedule is declared. */
  owner?: string;
  cron?: string;
  timeZone: string;
  intervalSeconds?: number;
  missed: "once" | "all" | "skip";
  overlap?: "skip";
  batch?: boolean;
  startAt?: string;
  /** Whether the interval counts from a `startAt` that is not one of its multiples since 1970. */
  countsFromStart?: boolean;
  endAt?: string;
  paused: boolean;
  task: { payload: unknown } & Record<string, unknown>;
  /** The number of runs so far. */
  runs: number;
  nextRuns: { at: string; local: string }[];
  lastRun?: { at: string; local?: string; taskId: string };
  lastSkipped?: { from: string; to: string };
  /** Why the schedule could not create its task now. */
  blocked?: { code: string; detail: string };
  createdAt: string;
  updatedAt: string;
}

const OPTIONS = {
  cron: true,
  timeZone: true,
  intervalMs: true,
  missed: true,
  overlap: true,
  batch: true,
  startAt: true,
  endAt: true,
  task: true,
};
const MISTAKES = {
  pattern: "cron",
  every: "intervalMs",
  intervalSeconds: "intervalMs",
  tz: "timeZone",
  timezone: "timeZone",
  startDate: "startAt",
  endDate: "endAt",
  countsFromStart: "only startAt, on a multiple of the interval if the runs must count from 1970",
};

export class Schedules<H = Handlers> {
  readonly #routes: Routes;
  readonly #taskOf: <Result>(record: TaskRecord) => Task<Result>;

  /** @internal */
  constructor(routes: Routes, taskOf: <Result>(record: TaskRecord) => Task<Result>) {
    this.#routes = routes;
    this.#taskOf = taskOf;
  }

  /** Creates or replaces a schedule. */
  async set<Queue extends keyof H & string>(
    queue: Queue,
    name: string,
    payload: PayloadFor<H[Queue]>,
    options: ScheduleOptions,
  ): Promise<Schedule> {
    const body = scheduleJson({}, { ...options, queue, name, payload }, this.#routes.calls.settings);
    return this.#routes.set("PUT", pathOf("schedules", queue, name), body);
  }

  /** Sets the schedules of `owner` and deletes its others. It warns instead if a newer list has superseded this one. */
  async declare(owner: string, schedules: readonly DeclaredSchedule<H>[]): Promise<Declaration> {
    const { path, body } = declarationOf(owner, schedules, this.#routes.calls.settings);
    const declaration = await this.#routes.set<Declaration>("PUT", path, body);
    if (!declaration.inEffect) {
      const advice = "to roll back, repeat the call when the newer list has not been declared for 2 minutes, or use a worker";
      const detail = `the schedules of ${owner} are unchanged, because a newer list has superseded this one; ${advice}`;
      this.#routes.calls.settings.onWarning({ field: "schedules", detail });
    }
    return declaration;
  }

  get(queue: string, name: string): Promise<Schedule> {
    return this.#routes.get(pathOf("schedules", queue, name));
  }

  list(queue?: string): AsyncGenerator<Schedule, void> {
    return this.#routes.pages(pathOf("schedules"), "schedules", { command: queue });
  }

  pause(queue: string, name: string): Promise<Schedule> {
    return this.#routes.set("POST", pathOf("schedules", queue, name, "pause"));
  }

  resume(queue: string, name: string): Promise<Schedule> {
    return this.#routes.set("POST", pathOf("schedules", queue, name, "resume"));
  }

  /** Creates a task of the schedule now. */
  async run<Queue extends keyof H & string>(queue: Queue, name: string): Promise<Task<ResultOf<H[Queue]>>> {
    return this.#taskOf(await this.#routes.act(pathOf("schedules", queue, name, "run")));
  }

  delete(queue: string, name: string): Promise<void> {
    return this.#routes.set("DELETE", pathOf("schedules", queue, name));
  }
}

/** @internal A request with the method PUT. */
export interface Put {
  path: string;
  body: string;
}

/** @internal Returns the request that declares all schedules of an owner. */
export function declarationOf(owner: string, schedules: readonly DeclaredSchedule[], settings: JsonSettings): Put {
  const items = schedules.map((each) => scheduleJson({ command: each.queue, name: each.name }, each, settings));
  return { path: pathOf("schedule-owners", owner), body: `{"schedules":[${items.join(",")}]}` };
}

function scheduleJson(fields: object, schedule: DeclaredSchedule, settings: JsonSettings): string {
  checkNamesStrictly(schedule, { ...OPTIONS, queue: true, name: true, payload: true }, MISTAKES);
  const { cron, timeZone, intervalMs }: { cron?: string; timeZone?: string; intervalMs?: number } = schedule;
  const { missed = "once", overlap, batch, startAt, endAt } = schedule;
  checkDate("startAt", startAt, "invalid_schedule");
  checkDate("endAt", endAt, "invalid_schedule");
  const intervalSeconds = seconds("intervalMs", intervalMs, 1_000);
  const rest = JSON.stringify({ ...fields, cron, timeZone, intervalSeconds, missed, overlap, batch, startAt, endAt });
  return withMember(rest, "task", withPayload(taskFields(schedule.task ?? {}), schedule.payload, settings));
}

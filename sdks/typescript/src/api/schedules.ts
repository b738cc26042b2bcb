/** Schedules: tasks that the server creates at the times of a cron expression, or at an interval. */
import { checkDate, checkNames, seconds } from "../checks.js";
import { taskFields, withPayload } from "../creation.js";
import type { Handlers, PayloadOf, ResultOf } from "../handlers.js";
import type { CreateOptions, Task, TaskRecord } from "../task.js";
import { pathOf, type Routes } from "./routes.js";

export type ScheduleOptions = ({ cron: string; timeZone?: string } | { intervalMs: number }) & {
  /** Which runs the server makes up for after an outage. Default: `once`. */
  missed?: "once" | "all" | "skip";
  /** What happens to a run while the task of the last one has not ended. Default: `allow`. */
  overlap?: "allow" | "skip";
  /** No run is earlier. */
  startAt?: Date;
  /** No run is later. */
  endAt?: Date;
  /** Options of each task. */
  task?: Omit<CreateOptions, "delayMs" | "runAt" | "expiresAt" | "idempotencyKey" | "idempotencyMode" | "trace">;
};

export interface Schedule {
  /** The name of the queue. */
  command: string;
  name: string;
  cron?: string;
  timeZone: string;
  intervalSeconds?: number;
  missed: "once" | "all" | "skip";
  overlap?: "skip";
  startAt?: string;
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

const OPTIONS = { cron: true, timeZone: true, intervalMs: true, missed: true, overlap: true, startAt: true, endAt: true, task: true };
const MISTAKES = {
  pattern: "cron",
  every: "intervalMs",
  intervalSeconds: "intervalMs",
  tz: "timeZone",
  timezone: "timeZone",
  startDate: "startAt",
  endDate: "endAt",
};

export class Schedules<H = Handlers> {
  readonly #routes: Routes;
  readonly #taskOf: <Result>(record: TaskRecord) => Task<Result>;

  /** @internal */
  constructor(routes: Routes, taskOf: <Result>(record: TaskRecord) => Task<Result>) {
    this.#routes = routes;
    this.#taskOf = taskOf;
  }

  /** Creates or replaces a schedule. Each process of an application can call it at its start. */
  async set<Queue extends keyof H & string>(
    queue: Queue,
    name: string,
    payload: PayloadOf<H[Queue]>,
    options: ScheduleOptions,
  ): Promise<Schedule> {
    checkNames(options, OPTIONS, MISTAKES);
    const { cron, timeZone, intervalMs }: { cron?: string; timeZone?: string; intervalMs?: number } = options;
    const { missed = "once", overlap, startAt, endAt } = options;
    checkDate("startAt", startAt, "invalid_schedule");
    checkDate("endAt", endAt, "invalid_schedule");
    const intervalSeconds = seconds("intervalMs", intervalMs, 1_000);
    const rest = JSON.stringify({ cron, timeZone, intervalSeconds, missed, overlap, startAt, endAt });
    const task = withPayload(taskFields(options.task ?? {}), payload, this.#routes.calls.settings);
    return this.#routes.set("PUT", pathOf("schedules", queue, name), `${rest.slice(0, -1)},"task":${task}}`);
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

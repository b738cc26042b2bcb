/** The subject of the conformance test, see sdks/conformance/README.md. */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import {
  type BatchResult,
  Codeq,
  CodeqError,
  CreateManyError,
  type DeclaredSchedule,
  type Dependency,
  type Item,
  type Job,
  many,
  PermanentError,
  ReleaseError,
  requireResult,
  RetryError,
  TaskError,
  type Worker,
} from "codeq";

interface Payload {
  act:
    | "return" | "fail" | "retry" | "throw" | "release" | "sleep" | "hang" | "large" | "garble" | "describe" | "nothing"
    | "progress" | "create" | "inputs" | "collect";
  queue?: string;
  queues?: string[];
  payload?: unknown;
  value?: unknown;
  error?: string;
  afterMs?: number;
  ms?: number;
  bytes?: number;
  inResult?: boolean;
  log?: string[];
}

interface Command {
  id: number;
  command: "create" | "createMany" | "createTyped" | "abort" | "await" | "cancel" | "schedule" | "work" | "stop";
  queue: string;
  payload: unknown;
  priority?: number;
  delayMs?: number;
  maxAttempts?: number;
  key?: string;
  keyMode?: "debounce";
  attemptTimeoutMs?: number;
  traceParent?: string;
  timeoutMs?: number;
  payloads: unknown[];
  task: string;
  name: string;
  intervalMs: number;
  queues: string[];
  slots: number;
  many?: number;
  leaseMs: number;
  graceMs?: number;
  countInterrupted?: boolean;
  fresh?: boolean;
  owner?: string;
  schedules?: DeclaredSchedule[];
  version?: 1 | 2;
  dry?: boolean;
  days?: number;
  notify?: boolean;
}

interface Cleaning {
  dry?: boolean;
  days?: number;
}

/** Two versions of one handler. */
const VERSIONS = {
  1: ({ dry = false, days = 0 }: Cleaning) => ({ dry, days }),
  2: ({ dry = false, days = 0, notify = false }: Cleaning & { notify?: boolean }) => ({ dry, days, notify }),
};

const GARBLED = "before \ud83d after";

const codeq = new Codeq();
let worker: Worker | undefined;
let stopped: Worker | undefined;

function write(message: object): void {
  process.stdout.write(`${JSON.stringify(message)}\n`);
}

function reading(ended: Dependency | BatchResult): object {
  try {
    return { value: requireResult(ended) };
  } catch (error) {
    return { error: CodeqError.from(error).message };
  }
}

/** Does what the payload asks for. */
async function act(payload: Payload, job: Job): Promise<unknown> {
  const error = payload.error ?? "";
  switch (payload.act) {
    case "return":
      return payload.value;
    case "fail":
      throw new PermanentError(error);
    case "retry":
      throw new RetryError(error, { delayMs: payload.afterMs });
    case "throw":
      throw new Error(error);
    case "release":
      throw new ReleaseError();
    case "sleep":
      await sleep(payload.ms, undefined, { signal: job.signal });
      return payload.value;
    case "hang":
      return sleep(payload.ms);
    case "progress":
      for (;;) {
        await job.progress(50).catch(() => undefined);
        await sleep(100, undefined, { signal: job.signal });
      }
    case "create":
      return { task: (await codeq.create(payload.queue ?? "", payload.payload)).id };
    case "inputs":
      return Object.fromEntries(job.dependsOn.map((each) => [each.name, reading(each)]));
    case "collect": {
      const rows = [];
      for await (const row of job.batchResults({ queue: payload.queues })) {
        rows.push({ queue: row.command, parent: row.parent, state: row.state, ...reading(row) });
      }
      return { rows };
    }
    case "large":
      return { text: "x".repeat(payload.bytes ?? 0) };
    case "garble":
      if (payload.inResult) return { text: GARBLED };
      throw new Error(GARBLED);
    case "describe": {
      const dependsOn = Object.fromEntries(job.dependsOn.map(({ name, result }) => [name, result]));
      return { dependsOn, batchId: job.batchId, scheduledForMs: job.scheduledFor?.getTime(), traceParent: job.trace?.parent };
    }
  }
}

function log({ payload, job }: Item<Payload | null>): void {
  for (const line of payload?.log ?? []) job.log(line);
}

function handleMany(items: Item<Payload>[]): unknown[] {
  items.forEach(log);
  write({ event: "called", tasks: items.map(({ job }) => job.id) });
  return items.map(({ payload }) => (payload.act === "fail" ? new PermanentError(payload.error) : payload.value));
}

async function handle(payload: Payload | null, job: Job): Promise<unknown> {
  if (payload?.act === "nothing") return undefined;
  log({ payload, job });
  write({ event: "started", task: job.id, attempt: job.attempt });
  job.signal.addEventListener("abort", () => {
    write({ event: "interrupted", task: job.id, reason: job.interruption });
  });
  try {
    return await act(payload ?? { act: "describe" }, job);
  } finally {
    write({ event: "finished", task: job.id });
  }
}

/** Waits for the end of a task. */
async function result({ task, timeoutMs }: Command): Promise<object> {
  try {
    return { state: "COMPLETED", result: await codeq.result(task, { timeoutMs }) };
  } catch (error) {
    if (error instanceof TaskError) {
      return { state: error.state, error: error.reason, errorType: error.errorType, errorStack: error.errorStack };
    }
    if (error instanceof CodeqError && error.code === "result_not_found") return { state: null };
    throw error;
  }
}

/** Reports it if a worker ends by itself. */
async function reportEnd(running: Worker): Promise<void> {
  try {
    await running.finished;
    if (running !== stopped) write({ event: "drained" });
  } catch (error) {
    write({ event: "ended", code: CodeqError.from(error).code });
  }
}

async function run(command: Command): Promise<object> {
  const { queue, priority, delayMs, maxAttempts, key, attemptTimeoutMs, traceParent, timeoutMs } = command;
  switch (command.command) {
    case "create": {
      const trace = traceParent === undefined ? undefined : { parent: traceParent };
      const keyed = { idempotencyKey: key, idempotencyMode: command.keyMode };
      const options = { priority, delayMs, maxAttempts, ...keyed, attemptTimeoutMs, trace, retryMs: timeoutMs };
      await using fresh = command.fresh ? new Codeq() : undefined;
      return { task: (await (fresh ?? codeq).create(queue, command.payload, options)).id };
    }
    case "createTyped": {
      const { version, dry, days, notify } = command;
      return { task: (await codeq.create(queue, version === 1 ? { dry, days } : { dry, days, notify })).id };
    }
    case "createMany":
      try {
        return { tasks: (await codeq.createMany(queue, command.payloads, { retryMs: timeoutMs })).map((task) => task.id) };
      } catch (error) {
        if (!(error instanceof CreateManyError)) throw error;
        const outage = error.failures.find((failure) => failure?.code === "unavailable");
        if (outage) throw outage;
        return { tasks: error.tasks.map((task) => task?.id ?? null) };
      }
    case "abort":
      // `create` takes no signal.
      return { ok: false };
    case "await":
      return result(command);
    case "cancel":
      return { state: await codeq.cancel(command.task) };
    case "schedule":
      await codeq.schedules.set(queue, command.name, command.payload, { intervalMs: command.intervalMs });
      return { ok: true };
    case "work": {
      const { version, owner, schedules, countInterrupted } = command;
      const usual = command.many === undefined ? handle : many(handleMany, { size: command.many, waitMs: 1_000 });
      const handlers = Object.fromEntries(command.queues.map((name) => [name, version ? VERSIONS[version] : usual]));
      worker = codeq.worker(handlers, { concurrency: command.slots, leaseMs: command.leaseMs, owner, schedules, countInterrupted });
      void reportEnd(worker);
      return { ok: true };
    }
    case "stop":
      stopped = worker;
      await worker?.stop({ graceMs: command.graceMs });
      return { ok: true };
  }
}

async function reply(command: Command): Promise<void> {
  try {
    write({ id: command.id, ...(await run(command)) });
  } catch (error) {
    if (!(error instanceof CodeqError)) throw error;
    write({ id: command.id, code: error.code, definite: error.definite, error: error.message });
  }
}

// readline also ends a line at these two separators, which a JSON string can contain.
const escaped = (text: string): string => text.replaceAll("\u2028", "\\u2028").replaceAll("\u2029", "\\u2029");
const input = process.stdin.setEncoding("utf8").map(escaped);
for await (const line of createInterface({ input })) void reply(JSON.parse(line) as Command);
process.exit(0);

/** Producers and workers of a shop, with the same tasks for the same seed: they complete, fail, retry and die. */
import { setTimeout as pause } from "node:timers/promises";

import { TOKENS } from "./cluster.ts";

/** Random numbers from a seed (mulberry32). */
export function random(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4_294_967_296;
  };
}

type Random = () => number;

interface QueuePlan {
  name: string;
  worker: string;
  /** Tasks per second. */
  rate: number;
  /** Typical run time, in milliseconds. */
  runMs: number;
  /** Share of the attempts that fail. */
  failing: number;
  errors: readonly string[];
  priorities?: readonly number[];
  delaySeconds?: number;
  payload: (random: Random) => unknown;
}

const pick = <T>(from: readonly T[], random: Random): T => from[Math.floor(random() * from.length)] as T;
const NAMES = ["ada", "grace", "linus", "margaret", "edsger", "barbara", "donald", "radia", "ken", "frances"];
const address = (random: Random): string => `${pick(NAMES, random)}.${Math.floor(random() * 900 + 100)}@example.com`;
const number = (random: Random, from: number, to: number): number => Math.floor(from + random() * (to - from));

export const QUEUES: readonly QueuePlan[] = [
  {
    name: "email.welcome",
    worker: "mailer-1",
    rate: 4,
    runMs: 60,
    failing: 0.04,
    errors: ["SMTP 451 4.7.1 greylisted, try again later (mx1.example.com)", "SMTP 550 5.1.1 mailbox does not exist"],
    payload: (random) => ({ to: address(random), template: "welcome", locale: pick(["en", "de", "pt-BR"], random) }),
  },
  {
    name: "email.digest",
    worker: "mailer-2",
    rate: 2,
    runMs: 90,
    failing: 0.03,
    errors: ["SMTP 451 4.7.1 greylisted, try again later (mx2.example.com)"],
    priorities: [0, 0, 2],
    payload: (random) => ({ to: address(random), week: number(random, 1, 52), articles: number(random, 3, 12) }),
  },
  {
    name: "invoices.render",
    worker: "renderer-1",
    rate: 3,
    runMs: 260,
    failing: 0.06,
    errors: ["template invoice-v3: field customer.vatId is missing", "font Inter-Medium is not installed"],
    priorities: [0, 0, 0, 5, 9],
    payload: (random) => ({
      invoice: number(random, 48_000, 49_999),
      customer: { id: number(random, 1000, 9999), country: pick(["DE", "BR", "US", "FR"], random) },
      total: { amount: number(random, 900, 250_000), currency: "EUR" },
    }),
  },
  {
    name: "images.resize",
    worker: "media-gpu-1",
    rate: 3,
    runMs: 140,
    failing: 0.02,
    errors: ["unsupported color profile in uploads/48213.heic"],
    payload: (random) => ({ source: `uploads/${number(random, 40_000, 50_000)}.jpg`, widths: [320, 640, 1280] }),
  },
  {
    name: "video.transcode",
    worker: "media-gpu-1",
    rate: 0.25,
    runMs: 4000,
    failing: 0.05,
    errors: ["ffmpeg exited with status 1: moov atom not found"],
    priorities: [0, 3],
    payload: (random) => ({
      source: `uploads/${number(random, 900, 990)}.mov`,
      preset: pick(["720p", "1080p"], random),
    }),
  },
  {
    name: "webhooks.deliver",
    worker: "hooks-1",
    rate: 3,
    runMs: 80,
    failing: 0.3,
    errors: [
      "POST https://hooks.example.net/orders: timeout after 10 s",
      "POST https://api.example.org/in: status 503",
    ],
    payload: (random) => ({
      event: pick(["order.paid", "order.shipped"], random),
      order: number(random, 70_000, 79_999),
    }),
  },
  {
    name: "search.reindex",
    worker: "sync-1",
    rate: 1.5,
    runMs: 40,
    failing: 0,
    errors: [],
    payload: (random) => ({ index: "products", ids: [number(random, 1, 9999), number(random, 1, 9999)] }),
  },
  {
    name: "crm.sync",
    worker: "sync-1",
    rate: 0.5,
    runMs: 300,
    failing: 0.1,
    errors: ["rate limit of the CRM exceeded, 0 of 1000 calls left"],
    payload: (random) => ({ account: number(random, 10_000, 99_999) }),
  },
  {
    name: "reports.monthly",
    worker: "renderer-1",
    rate: 0.2,
    runMs: 900,
    failing: 0,
    errors: [],
    delaySeconds: 3600,
    payload: (random) => ({ account: number(random, 1, 400), month: "2026-11" }),
  },
];

/** What a worker says about its process. `instance` has the form `HOST:PID`. */
export interface Process {
  instance: string;
  agent: string;
  slots: number;
}

const SLOTS = 4;

const PROCESSES: Record<string, Process> = {
  "mailer-1": { instance: "mail-1:4711", agent: "codeq-python/0.7.0", slots: SLOTS },
  "mailer-2": { instance: "mail-2:3802", agent: "codeq-python/0.7.0", slots: SLOTS },
  "renderer-1": { instance: "web-1:918", agent: "codeq-typescript/0.7.0", slots: SLOTS },
  "media-gpu-1": { instance: "gpu-1:2210", agent: "codeq-go/0.7.0", slots: SLOTS },
  "sync-1": { instance: "web-1:1377", agent: "codeq-java/0.7.0", slots: SLOTS },
  "hooks-1": { instance: "web-2:655", agent: "codeq-rust/0.7.0", slots: SLOTS },
};

function headersOf(process: Process | undefined): Record<string, string> {
  if (process === undefined) return { "user-agent": "codeq-demo" };
  const [host = "", pid = ""] = process.instance.split(":");
  return {
    "user-agent": process.agent,
    "codeq-worker": `host=${host}, slots=${process.slots}, run=${pid.padStart(8, "0")}`,
  };
}

const SHORT_MS = 1000;

/** Sends a request. While there is no leader, or a node is gone, the answer is `undefined`, as for a patient client. */
export async function call<T>(
  url: string,
  token: string,
  path: string,
  body?: unknown,
  process?: Process,
  method = body === undefined ? "GET" : "POST",
): Promise<T | undefined> {
  try {
    const answer = await fetch(`${url}/${path}`, {
      method,
      headers: { authorization: `Bearer ${token}`, "content-type": "application/json", ...headersOf(process) },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    return answer.ok && answer.status !== 204 ? ((await answer.json()) as T) : undefined;
  } catch {
    return undefined;
  }
}

function task(plan: QueuePlan, random: Random): object {
  return {
    command: plan.name,
    payload: plan.payload(random),
    priority: pick(plan.priorities ?? [0], random),
    maxAttempts: plan.name === "webhooks.deliver" ? 3 : 4,
    ...(plan.delaySeconds === undefined ? {} : { delaySeconds: plan.delaySeconds }),
    ...(plan.name === "invoices.render" ? { labels: { region: pick(["eu", "us"], random) } } : {}),
    ...(random() < 0.2 ? { idempotencyKey: `${plan.name}-${number(random, 0, 1e9)}` } : {}),
  };
}

const SCHEDULES: Record<string, object> = {
  "reports.monthly/close-of-month": { cron: "30 2 1 * *", timeZone: "America/Sao_Paulo", task: { payload: {} } },
  "email.digest/weekly": {
    cron: "0 7 * * 1",
    timeZone: "Europe/Berlin",
    task: { payload: { template: "digest" }, priority: 2 },
  },
  "search.reindex/changes": { intervalSeconds: 15, missed: "skip", task: { payload: { index: "products" } } },
};

const step = (name: string, command: string, more: object = {}): object => ({
  name,
  command,
  payload: { source: "uploads/intro.mov" },
  ...more,
});

const BATCH = {
  name: "publish intro.mov",
  labels: { channel: "tutorials" },
  tasks: [
    step("inspect", "images.resize"),
    step("720p", "video.transcode", { dependsOn: ["inspect"] }),
    step("1080p", "video.transcode", { dependsOn: ["inspect"] }),
    step("thumbnails", "images.resize", { dependsOn: ["inspect"] }),
    step("publish", "search.reindex", { dependsOn: ["720p", "1080p"] }),
    step("announce", "email.digest", { dependsOnAll: true }),
  ],
};

/** Creates the schedules, a batch, and `count` tasks at once. */
export async function fill(url: string, count: number, seed = 1): Promise<void> {
  const numbers = random(seed);
  const total = QUEUES.reduce((sum, plan) => sum + plan.rate, 0);
  const tasks = QUEUES.flatMap((plan) =>
    Array.from({ length: Math.ceil((count * plan.rate) / total) }, () => task(plan, numbers)),
  );
  for (let at = 0; at < tasks.length; at += 100) {
    await call(url, TOKENS.admin, "v1/codeq/tasks/batch", { tasks: tasks.slice(at, at + 100) });
  }
  for (const [name, schedule] of Object.entries(SCHEDULES)) {
    await call(url, TOKENS.admin, `v1/codeq/schedules/${name}`, schedule, undefined, "PUT");
  }
  await call(url, TOKENS.admin, "v1/codeq/batches", BATCH);
}

function exceptionOf({ name }: QueuePlan, message: string): { errorType: string; errorStack: string } {
  const [module = "", action = ""] = name.split(".");
  const lines = [
    "Traceback (most recent call last):",
    `  File "/app/${module}/tasks.py", line 42, in ${action}`,
    "    return service.send(request)",
    `  File "/app/${module}/service.py", line 118, in send`,
    "    raise ServiceError(response.text)",
    `ServiceError: ${message}`,
  ];
  return { errorType: "ServiceError", errorStack: lines.join("\n") };
}

interface Claimed {
  tasks: { id: string; command: string; leaseToken: string; attempts: number }[];
}

/** Runs producers and workers until `signal` is aborted. `speed` multiplies the rates. */
export async function run(urls: readonly string[], signal: AbortSignal, speed = 1, seed = 2): Promise<void> {
  const numbers = random(seed);
  const url = (): string => pick(urls, numbers);
  const produce = async (plan: QueuePlan): Promise<void> => {
    while (!signal.aborted) {
      await pause((1000 / plan.rate / speed) * (0.4 + 1.2 * numbers()));
      await call(url(), TOKENS.producer, "v1/codeq/tasks", task(plan, numbers));
    }
  };
  const work = async (worker: string): Promise<void> => {
    const plans = QUEUES.filter((plan) => plan.worker === worker);
    const commands = plans.map((plan) => plan.name);
    const send = <T>(path: string, body: unknown): Promise<T | undefined> =>
      call(url(), TOKENS.worker(worker), path, body, PROCESSES[worker]);
    const finish = async (claimed: Claimed["tasks"][number]): Promise<void> => {
      const plan = plans.find((one) => one.name === claimed.command);
      if (plan === undefined) return;
      await pause((plan.runMs * (0.5 + numbers() + (numbers() < 0.05 ? 4 : 0))) / speed);
      const leaseToken = claimed.leaseToken;
      if (numbers() >= plan.failing) {
        await send(`v1/codeq/tasks/${claimed.id}/result`, { status: "COMPLETED", result: { ok: true }, leaseToken });
      } else {
        const reason = pick(plan.errors, numbers);
        const lines = [
          `attempt ${claimed.attempts} of ${plan.name}`,
          "loaded the settings of the account",
          `giving up: ${reason}`,
        ];
        const text = lines.map((line) => `${new Date().toISOString().slice(11, 23)} ${line}\n`).join("");
        await send(`v1/codeq/tasks/${claimed.id}/logs`, { text, leaseToken });
        await send(`v1/codeq/tasks/${claimed.id}/nack`, { reason, ...exceptionOf(plan, reason), leaseToken });
      }
    };
    while (!signal.aborted) {
      const found = await send<Claimed>("v1/codeq/tasks/claim/batch", {
        commands,
        instance: PROCESSES[worker]?.instance,
        count: SLOTS,
        waitSeconds: 2,
        leaseSeconds: 60,
      });
      if (found === undefined) await pause(SHORT_MS / 10);
      else await Promise.all(found.tasks.map(finish));
    }
  };
  const workers = [...new Set(QUEUES.map((plan) => plan.worker))];
  await Promise.all([...QUEUES.map(produce), ...workers.map(work)]);
}

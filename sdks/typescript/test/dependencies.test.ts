/** A worker fetches the results that the server omits from `dependsOn`. A proxy records, delays and refuses its requests. */
import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { request as forward, type ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type BatchTask, Codeq, isolated, type Job, many, PermanentError, RetryError, type Worker } from "../src/index.js";
import { FETCHED_BYTES_MAX } from "../src/worker/dependencies.js";
import { startFake, startServer } from "./server.js";
import { until } from "./time.js";
import { sizes } from "./workflow-handlers.js";

const LARGE = 600_000;
const quiet = { onEvent: () => undefined };
const apart = (mode: "process" | "thread"): ReturnType<typeof isolated> =>
  isolated(new URL("workflow-handlers.js", import.meta.url), { name: "sizes", mode });
const readers = {
  plain: sizes,
  process: apart("process"),
  thread: apart("thread"),
  many: many((items) => items.map(({ job }) => sizes(null, job)), { size: 2 }),
  retried: (_: unknown, job: Job): unknown[] => {
    if (job.attempt === 1) throw new RetryError("once more", { delayMs: 1 });
    return sizes(null, job);
  },
};

let server: Awaited<ReturnType<typeof startServer>>;
let folder: string;
let producer: Codeq;
let maker: Codeq;

// The token `own` has only the queues of the readers.
before(async () => {
  folder = await mkdtemp(join(tmpdir(), "codeq-"));
  const raw = { tenantId: "test" };
  const scopes = ["claim", "heartbeat", "abandon", "nack", "result"].map((name) => `codeq:${name}`);
  const worker = (token: string, eventTypes: string[]): object => ({ token, subject: token, raw, scopes, eventTypes });
  const roles = {
    producer: [{ token: "producer", subject: "producer", raw: { ...raw, role: "admin" } }],
    worker: [worker("all", ["*"]), worker("own", Object.keys(readers))],
  };
  const settings: string[] = [];
  for (const [role, tokens] of Object.entries(roles)) {
    await writeFile(join(folder, role), JSON.stringify({ tokens }));
    settings.push(`--auth-${role}-provider`, "static", `--auth-${role}-config-file`, join(folder, role));
  }
  server = await startServer(...settings);
  producer = new Codeq({ endpoints: server.url, token: "producer" });
  maker = new Codeq({ endpoints: server.url, token: "all" });
  const make = (size: number): string => {
    if (size < 0) throw new PermanentError("no");
    return "x".repeat(size);
  };
  maker.worker({ make }, quiet);
});
after(async () => {
  await Promise.all([producer.close(), maker.close()]);
  await server.stop();
  await rm(folder, { recursive: true });
});

/** Runs a dependency for each size, and returns the ids of `tasks`, which depend on all of them. */
async function prepare(lengths: number[], ...tasks: Omit<BatchTask, "payload">[]): Promise<string[]> {
  const made = lengths.map((payload, place) => ({ queue: "make", payload, name: `d${place}` }));
  const waiting = { payload: null, dependsOn: made.map(({ name }) => name), ifFailed: "run" as const };
  const { batchId } = await producer.batches.create([...made, ...tasks.map((task) => ({ ...task, ...waiting }))]);
  return until("the readers have started", async () => {
    const ids = (await Array.fromAsync(producer.batches.tasks(batchId))).slice(lengths.length).map(({ taskId }) => taskId ?? "");
    return !ids.includes("") && ids;
  });
}

/** Answers a request for results, or leaves it to the server. */
type Treat = (path: string, response: ServerResponse) => unknown;

interface Working {
  codeq: Codeq;
  worker: Worker;
  /** The paths of the requests for results. */
  fetches: string[];
}

/** Starts a worker behind a proxy. The proxy shares the event loop of the handlers, so large results delay extensions. */
async function work(context: TestContext, token: string, treat?: Treat, leaseMs = 120_000): Promise<Working> {
  const fetches: string[] = [];
  const proxy = await startFake(({ method, url = "", headers }, response, body) => {
    const isFetch = method === "GET" && url.includes("/result");
    if (isFetch) fetches.push(url);
    void Promise.resolve(isFetch && treat?.(url, response)).then(() => {
      if (response.headersSent) return;
      const sent = forward(server.url + url, { method, headers }, (got) => got.pipe(response.writeHead(got.statusCode!, got.headers)));
      response.on("close", () => sent.destroy());
      sent.on("error", () => response.destroy()).end(body);
    });
  });
  const codeq = new Codeq({ endpoints: proxy.url, token, retryMs: 0 });
  const worker = codeq.worker(readers, { ...quiet, leaseMs });
  context.after(() => codeq.close().then(proxy.stop));
  return { codeq, worker, fetches };
}

function answer(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}

function refuse(response: ServerResponse, status: number, code: string): void {
  answer(response, status, { status, code, definite: true });
}

function asIfDeleted(path: string, response: ServerResponse): void {
  if (!path.includes("/batches/")) refuse(response, 404, "task_not_found");
}

for (const source of ["tasks", "batch"]) {
  test(`each kind of handler gets all results (from the ${source})`, async (context) => {
    const ids = await prepare([LARGE, -1, LARGE + 1, LARGE + 2], ...[...Object.keys(readers), "many"].map((queue) => ({ queue })));
    const { fetches } = await work(context, "own", source === "batch" ? asIfDeleted : undefined);
    for (const id of ids) assert.deepEqual(await producer.result(id), { value: [LARGE, "FAILED", LARGE + 1, LARGE + 2] });
    assert.equal(fetches.some((path) => path.includes("/batches/")), source === "batch");
  });
}

test("included results cost no request, and a producer fetches none", async (context) => {
  const [small = ""] = await prepare([1, -1], { queue: "plain" });
  const { codeq, fetches } = await work(context, "all");
  assert.deepEqual(await producer.result(small), { value: [1, "FAILED"] });
  const [large = ""] = await prepare([LARGE, LARGE], { queue: "unread" });
  assert.deepEqual([sizes(null, await codeq.task(large)), fetches], [[LARGE, "omitted"], []]);
});

test("a skipped dependency has no result, and a final one on a later page has its own", async (context) => {
  const { fetches } = await work(context, "own", asIfDeleted);
  const { batchId } = await producer.batches.create([
    { queue: "make", payload: -1, name: "bad" },
    { queue: "make", payload: LARGE, name: "first" },
    ...Array<BatchTask>(5).fill({ queue: "make", payload: 900_000 }),
    { queue: "make", payload: LARGE, name: "final", dependsOnAll: true },
    { queue: "plain", payload: null, dependsOn: ["bad", "first", "final"] },
  ]);
  await until("the batch has failed", async () => (await producer.batches.get(batchId)).state === "FAILED");
  await producer.batches.skip(batchId, "bad");
  assert.deepEqual(await producer.result(`${batchId}.8`), { value: ["skipped", LARGE, LARGE] });
  assert(fetches.some((path) => path.includes("cursor=")));
});

for (const [status, code] of [[503, "unavailable"], [401, "unauthorized"]] as const) {
  test(`a failed fetch fails only its attempt (${code})`, async (context) => {
    const [id = ""] = await prepare([LARGE, LARGE], { queue: "many", maxAttempts: 1 });
    const [other = ""] = await prepare([1], { queue: "many" });
    let isBroken = true;
    await work(context, "own", (_, response) => { if (isBroken) refuse(response, status, code); });
    await assert.rejects(producer.result(id), { state: "DEAD", reason: new RegExp(`cannot fetch the results of the dependencies.*${code}`) });
    assert.deepEqual(await producer.result(other), { value: [1] });
    isBroken = false;
    await producer.redrive(id);
    assert.deepEqual(await producer.result(id), { value: [LARGE, LARGE] });
  });
}

for (const status of [200, 403, 404]) {
  test(`an unavailable result stays omitted (status ${status} for the batch)`, async (context) => {
    const ids = await prepare([LARGE, LARGE], { queue: "plain" }, { queue: "thread" });
    await work(context, "all", (path, response) => {
      if (!path.includes("/batches/")) refuse(response, 404, "task_not_found");
      else if (status === 200) answer(response, status, { results: [] });
      else refuse(response, status, "refused");
    });
    for (const id of ids) assert.deepEqual(await producer.result(id), { value: [LARGE, "omitted"] });
  });
}

test("results beyond the limit stay omitted", async (context) => {
  const [id = ""] = await prepare(Array<number>(5).fill(LARGE), { queue: "plain" });
  const size = FETCHED_BYTES_MAX / 2 - '{"value":""}'.length;
  const result = { status: "COMPLETED", result: { value: "x".repeat(size) } };
  const { fetches } = await work(context, "all", (_, response) => { answer(response, 200, { result }); });
  assert.deepEqual([await producer.result(id), fetches.length], [{ value: [LARGE, size, size, "omitted", "omitted"] }, 3]);
});

test("the lease outlasts a slow fetch", async (context) => {
  const [id = ""] = await prepare([LARGE, LARGE], { queue: "plain", maxAttempts: 1 });
  await work(context, "all", () => sleep(3_000), 2_000);
  assert.deepEqual(await producer.result(id), { value: [LARGE, LARGE] });
});

test("a task that is cancelled during the fetch does not run", async (context) => {
  const [id = ""] = await prepare([LARGE, LARGE], { queue: "plain" });
  await work(context, "all", () => producer.cancel(id).then(() => new Promise(() => undefined)), 2_000);
  await assert.rejects(producer.result(id), { state: "CANCELLED" });
});

test("a worker that stops during the fetch returns the task", async (context) => {
  const [id = ""] = await prepare([LARGE, LARGE], { queue: "plain" });
  const { worker, fetches } = await work(context, "all", () => new Promise(() => undefined));
  await until("the worker fetches", () => fetches.length > 0);
  await worker.stop({ graceMs: 0 });
  const { state, attempts } = await producer.task(id);
  assert.deepEqual([state, attempts], ["READY", 0]);
});

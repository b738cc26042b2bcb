/** Workers keep every task that a server has granted them. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Codeq, type Job } from "../src/index.js";
import { block } from "./handlers.js";
import { answerEmpty, startFake, startServer } from "./server.js";
import { assertTimely, IS_TIMED, LONGEST_MS, until } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
let codeq: Codeq;

before(async () => {
  server = await startServer();
  codeq = new Codeq({ endpoints: server.url, onWarning: () => undefined });
});
after(async () => {
  await codeq.close();
  await server.stop();
});

test("stops of a busy worker strand no task and cost no attempt", async () => {
  let created = 0;
  let completed = 0;
  for (let stops = 0; stops < (IS_TIMED ? 200 : 20); stops += 1) {
    if (created - completed < 100) created += (await codeq.createMany("stops", Array(200).fill(0), { maxAttempts: 1 })).length;
    let started!: () => void;
    const busy = new Promise<void>((resolve) => { started = resolve; });
    // A thread takes long to start. Both kinds of workers use the same code for their claims.
    const worker = codeq.worker({ stops: started }, { concurrency: 20, blockedMs: stops % 10 === 0 ? undefined : 0 });
    await busy;
    await sleep(stops % 4);
    completed += (await worker.stop()).completed;
  }
  const { inProgress, ready, completedTotal, dlq } = await codeq.queues.get("stops");
  assert.deepEqual([inProgress, dlq, completedTotal, ready], [0, 0, completed, created - completed]);
  assert.deepEqual(await Array.fromAsync(codeq.list({ queue: "stops", state: "READY", attempts: 1 })), []);
});

test("a worker that stops returns the tasks of an answer that is under way", async () => {
  const paths: string[] = [];
  let claims = 0;
  let stopped: Promise<unknown> | undefined;
  let waiting!: () => void;
  const isWaiting = new Promise<void>((resolve) => { waiting = resolve; });
  const fake = await startFake((request, response) => {
    if (!request.url?.includes("claim")) {
      paths.push(request.url ?? "");
      response.end('{"status":"requeued"}');
    } else if ((claims += 1) === 1) {
      response.writeHead(204).end();
    } else {
      stopped = worker.stop();
      response.end('{"tasks":[{"id":"late","command":"a","leaseToken":"1"}]}');
      waiting();
    }
  });
  await using client = new Codeq({ endpoints: fake.url });
  const worker = client.worker({ a: () => assert.fail("the worker has stopped") }, { blockedMs: 0 });
  await isWaiting;
  assert.deepEqual(await stopped, { completed: 0, failed: 0, retried: 0, released: 1, lost: 0 });
  assert.deepEqual(paths, ["/v1/codeq/tasks/late/abandon?redirect=false"]);
  await fake.stop();
});

test("a worker claims while one result is under way, but not while two are", async () => {
  const held: ServerResponse[] = [];
  const steps: string[] = [];
  const accept = (): void => {
    steps.push("accepted");
    held.shift()?.end('{"results":[{"result":{"status":"COMPLETED"}}]}');
  };
  const fake = await startFake(({ url }, response) => {
    if (url?.includes("claim")) response.end(`{"tasks":[{"id":"${steps.push("claim")}","command":"a"}]}`);
    else if (held.push(response) === 2) accept();
  });
  await using client = new Codeq({ endpoints: fake.url });
  const worker = client.worker({ a: () => undefined }, { concurrency: 1, blockedMs: 0, leaseMs: 600_000 });
  await until("seven steps", () => steps.length >= 7);
  const stopped = worker.stop();
  const accepting = setInterval(accept, 10);
  await stopped;
  clearInterval(accepting);
  assert.deepEqual(steps.slice(0, 6), ["claim", "claim", "accepted", "claim", "accepted", "claim"]);
  await fake.stop();
});

test("a handler that blocks for longer than the lease loses no task, not even one that arrives meanwhile", async () => {
  const create = `await fetch("${server.url}/v1/codeq/tasks", { method: "POST", headers: { "content-type": "application/json" },
    body: '{"command":"blocks","payload":0,"maxAttempts":1}' })`;
  const blocks = async (ms: number): Promise<void> => {
    if (ms === 0) return;
    // The next claim waits at the server, for long.
    await sleep(1_500);
    execFileSync(process.execPath, ["--input-type=module", "--eval", create]);
    block(ms);
  };
  const leaseMs = IS_TIMED ? 2_000 : 10_000;
  const worker = codeq.worker({ blocks }, { leaseMs });
  await (await codeq.create("blocks", leaseMs + 2_000, { maxAttempts: 1 })).result();
  const tasks = await Array.fromAsync(codeq.list({ queue: "blocks" }));
  assert.deepEqual(await Promise.all(tasks.map((task) => task.result())), [{}, {}]);
  assert.equal((await worker.stop()).lost, 0);
});

test("a worker gives up its leases after it was blocked for blockedMs", async () => {
  // The handler blocks until the server has given up its task.
  const poll = `while ((await (await fetch(process.argv[1])).json()).state !== "DEAD") await new Promise((done) => setTimeout(done, 100))`;
  const stuck = (_: unknown, { id }: Job): void => {
    execFileSync(process.execPath, ["--input-type=module", "--eval", poll, `${server.url}/v1/codeq/tasks/${id}`], { timeout: LONGEST_MS });
  };
  const worker = codeq.worker({ stuck }, { leaseMs: 3_000, blockedMs: 100, onEvent: () => undefined });
  await assert.rejects((await codeq.create("stuck", 0, { maxAttempts: 1 })).result(), { state: "DEAD" });
  assert.equal((await worker.stop()).lost, 1);
});

test("a worker extends a lease by the length that the queue grants", async () => {
  await codeq.queues.updatePolicy("short", { lease: { maxSeconds: 2 } });
  const worker = codeq.worker({ short: () => sleep(3_000) });
  // A stall can cost an attempt. Without extensions, each attempt fails.
  assert.deepEqual(await (await codeq.create("short", 0, { maxAttempts: 10 })).result(), {});
  assertTimely((await worker.stop()).lost === 0, "a lease is lost");
});

/** Returns why a handler with a time limit is interrupted, if the extensions of its lease get `answers` and then fail. */
async function interruptionAfter(limitSeconds: number, leaseMs: number, answers: object[]): Promise<string | undefined> {
  const tasks = [{ id: "a", command: "a", leaseToken: "1", leaseMs, attemptTimeoutSeconds: limitSeconds }];
  const fake = await startFake(({ url = "" }, response) => {
    if (url.includes("claim") && tasks.length === 0) answerEmpty(response);
    else if (url.includes("claim")) response.end(JSON.stringify({ tasks: tasks.splice(0) }));
    else if (!url.includes("heartbeat")) response.end('{"results":[{"result":{"status":"requeued"}}]}');
    else if (answers.length > 0) response.end(JSON.stringify({ results: answers.splice(0, 1) }));
    else response.writeHead(503).end();
  });
  await using client = new Codeq({ endpoints: fake.url });
  let interruption: string | undefined;
  const handler = async (_: unknown, job: Job): Promise<void> => {
    if (!job.signal.aborted) await once(job.signal, "abort");
    ({ interruption } = job);
  };
  const worker = client.worker({ a: handler }, { concurrency: 1, onEvent: () => undefined });
  await until("the handler is interrupted", () => interruption);
  await worker.stop();
  await fake.stop();
  return interruption;
}

test("a lease that ends with the time limit is not reported as lost", async () => {
  const lost = { code: "lease_lost", error: "the lease has ended" };
  const interruptions = await Promise.all([
    interruptionAfter(4, 4_000, []),
    // The server reaches the limit first.
    interruptionAfter(4, 4_000, [{ leaseMs: 1 }, lost]),
    interruptionAfter(3_600, 1_000, []),
    // A forced cancellation, long before the limit.
    interruptionAfter(3_600, 6_000, [{ leaseMs: 6_000 }, lost]),
  ]);
  assert.deepEqual(interruptions, ["timeout", "timeout", "lease_lost", "lease_lost"]);
});

test("the time limit of an attempt interrupts its handler and frees its slot", async () => {
  const jobs: Job[] = [];
  const limited = (isHanging: boolean, job: Job): unknown => jobs.push(job) && isHanging && new Promise(() => undefined);
  const errors: unknown[] = [];
  const worker = codeq.worker({ limited }, { concurrency: 1, onEvent: (event) => "error" in event && errors.push(event.error) });
  await codeq.create("limited", true, { attemptTimeoutMs: 1_000, maxAttempts: 1 });
  await until("the handler runs", () => jobs.length);
  await (await codeq.create("limited", false)).result();
  await worker.stop();
  assert.equal(jobs[0]?.signal.aborted, true);
  // On a slow machine, the lease ends first. stacks.test.ts checks the time limit without a lease.
  const [error] = errors as Error[];
  const isLimit = ((error?.cause ?? error) as Error).message.includes("the attempt has reached its time limit");
  assertTimely(jobs[0].interruption === "timeout" && isLimit, `the interruption is ${String(jobs[0].interruption)}`);
});

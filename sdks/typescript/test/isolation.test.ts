import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Codeq, isolated, type IsolationOptions, type WorkerEvent } from "../src/index.js";
import type { act } from "./handlers.js";
import { startServer } from "./server.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const module = new URL("handlers.js", import.meta.url);
const handler = (options: IsolationOptions): ReturnType<typeof isolated<typeof act>> => isolated<typeof act>(module, { name: "act", ...options });
const connect = (): Codeq<Record<string, typeof act>> => new Codeq({ endpoints: server.url });
const once = { maxAttempts: 1 };

for (const mode of ["process", "thread"] as const) {
  test(`a handler in a ${mode} decides what happens to its task`, async () => {
    await using codeq = connect();
    const events: WorkerEvent[] = [];
    const worker = codeq.worker({ [mode]: handler({ mode }) }, { concurrency: 1, onEvent: (event) => events.push(event) });
    const attached = await codeq.create(mode, "attach");
    const { place } = await attached.result();
    assert.notEqual(place, `${process.pid}:0`);
    assert.deepEqual((await codeq.artifacts.list(attached.id)).map(({ name }) => name), ["a.txt"]);
    await assert.rejects((await codeq.create(mode, "fail")).result(), { state: "FAILED", reason: "no recipient: TypeError: x is undefined" });
    assert.deepEqual(await (await codeq.create(mode, "retry")).result(), { place, attempt: 2 });
    await worker.stop();
    assert.match(String(events[0]?.type === "failed" && (events[0].error as Error).stack), /handlers\.js/);
  });

  test(`a ${mode} that ends or hangs fails only its own task`, async () => {
    await using codeq = connect();
    const queue = `harm-${mode}`;
    codeq.worker({ [queue]: handler({ mode }) }, { concurrency: 2, onEvent: () => undefined });
    const hung = await codeq.create(queue, "hang", { ...once, attemptTimeoutMs: 3_000 });
    const [exited, uncaught, healthy] = await codeq.createMany(queue, ["exit", "uncaught", "return"], once);
    await assert.rejects(exited!.result(), { reason: `the ${mode} of the handler ended with status 3` });
    await assert.rejects(uncaught!.result(), { state: "DEAD", reason: /of the handler/ });
    assert.equal((await healthy!.result()).attempt, 1);
    await assert.rejects(hung.result(), { state: "DEAD" });
  });
}

test("a process is replaced after a crash, its time limit and too much memory", async () => {
  await using codeq = connect();
  const handlers = { large: handler({ memoryMaxBytes: 1 }), slow: handler({ timeoutMs: 300 }), missing: handler({ name: "missing" }) };
  codeq.worker(handlers, { concurrency: 1, onEvent: () => undefined });
  const run = async (queue: string, what: string): Promise<{ place: string }> => (await codeq.create(queue, what, once)).result();
  await assert.rejects(run("large", "crash"), { reason: "the process of the handler ended with SIGKILL" });
  assert.notEqual((await run("large", "return")).place, (await run("large", "return")).place);
  await assert.rejects(run("slow", "hang"), { reason: "the handler was killed after its time limit of 300 ms" });
  await assert.rejects(run("missing", ""), { reason: /exports no function missing$/ });
  assert.throws(() => isolated("./handlers.js"), { field: "module" });
});

test("a worker that stops returns the tasks of processes, also of one that hangs", async () => {
  await using codeq = connect();
  // With a free slot, a claim that is under way could get a returned task, which the worker would return again.
  const worker = codeq.worker({ stopped: handler({ killMs: 500 }) }, { concurrency: 2 });
  const tasks = await codeq.createMany("stopped", ["sleep", "hang"]);
  for (const { id } of tasks) while ((await codeq.task(id)).progress !== 50) await sleep(50);
  assert.equal((await worker.stop({ graceMs: 0 })).released, 2);
  for (const { id } of tasks) assert.equal((await codeq.task(id)).attempts, 0);
});

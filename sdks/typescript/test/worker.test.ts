import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Codeq, PermanentError, ReleaseError, RetryError, TaskError, type WorkerEvent } from "../src/index.js";
import { startFake, startServer } from "./server.js";
import { until } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
let codeq: Codeq;

before(async () => {
  server = await startServer();
  codeq = new Codeq({ endpoints: server.url });
});
after(async () => {
  await codeq.close();
  await server.stop();
});

test("the types of payloads and results follow from the handlers", async () => {
  const handlers = {
    double: ({ n }: { n: number }) => ({ twice: n * 2 }),
    shout: async (text: string) => Promise.resolve(text.toUpperCase()),
    nothing: () => undefined,
  };
  await using typed = new Codeq<typeof handlers>({ endpoints: server.url });
  typed.worker(handlers);
  const double = await typed.create("double", { n: 21 });
  const { twice }: { twice: number } = await double.result();
  const { value }: { value: string } = await (await typed.create("shout", "hello")).result();
  assert.deepEqual([twice, value], [42, "HELLO"]);
  assert.deepEqual(await (await typed.create("nothing", null)).result(), {});
  // @ts-expect-error The payload has the wrong type.
  await typed.create("double", { n: "21" }, { delayMs: 60_000 });
  // @ts-expect-error There is no handler for this queue.
  await typed.create("treble", { n: 21 });
});

test("a handler decides what happens to its task", async () => {
  const events: WorkerEvent[] = [];
  const handlers = {
    fail: () => { throw new PermanentError("no recipient"); },
    retry: (_: unknown, { attempt }: { attempt: number }) => {
      if (attempt === 1) throw new RetryError("busy", { delayMs: 1, cause: new TypeError("x is undefined") });
      return { attempt };
    },
    huge: () => "x".repeat(2 << 20),
  };
  const worker = codeq.worker(handlers, { onEvent: (event) => events.push(event) });
  const failed = await codeq.create("fail", {});
  await assert.rejects(failed.result(), (error) => error instanceof TaskError && error.state === "FAILED" && error.reason === "no recipient");
  const retried = await codeq.create("retry", {});
  assert.deepEqual(await retried.result(), { attempt: 2 });
  assert.equal((await codeq.task(retried.id)).attempts, 2);
  await assert.rejects((await codeq.create("huge", {})).result(), /result_too_large/);
  const summary = await worker.stop();
  assert.deepEqual(summary, { completed: 1, failed: 2, retried: 1, released: 0, lost: 0 });
  assert.deepEqual(events.map((event) => event.type === "failed" && event.next), ["failed", "retry", "failed"]);
});

test("a handler reports its progress and returns the task for later", async () => {
  const seen: number[] = [];
  const worker = codeq.worker({
    later: async (_, job) => {
      seen.push(Date.now());
      await job.progress(40 * seen.length, "half");
      if (seen.length === 1) throw new ReleaseError("not yet", { delayMs: 300 });
      return { attempt: job.attempt };
    },
  });
  const task = await codeq.create("later", {});
  assert.deepEqual(await task.result(), { attempt: 1 });
  assert((seen[1] ?? 0) - (seen[0] ?? 0) >= 290, `the task returned too early: ${seen.join()}`);
  const { progress, progressText } = await codeq.task(task.id);
  assert.deepEqual([progress, progressText], [80, "half"]);
  assert.equal((await worker.stop()).released, 1);
});

test("a cancelled task aborts the signal of its handler", async () => {
  const worker = codeq.worker({ long: (_, { signal }) => sleep(600_000, undefined, { signal }) }, { leaseMs: 12_000, onEvent: () => undefined });
  const task = await codeq.create("long", {});
  await until("the task is claimed", async () => (await codeq.task(task.id)).state === "LEASED");
  assert.equal(await task.cancel(), "LEASED");
  await assert.rejects(task.result(), (error) => error instanceof TaskError && error.state === "CANCELLED");
  assert.equal((await worker.stop()).failed, 1);
});

test("a worker stops if the server refuses its claims", async () => {
  const fake = await startFake((_, response) => {
    response.writeHead(401).end(JSON.stringify({ code: "invalid_credentials", definite: true, detail: "unknown token" }));
  });
  const events: WorkerEvent[] = [];
  await using client = new Codeq({ endpoints: fake.url });
  const worker = client.worker({ a: () => 1 }, { onEvent: (event) => events.push(event) });
  await assert.rejects(worker.finished, /unknown token \(invalid_credentials\)/);
  assert.deepEqual(events.map((event) => event.type), ["refused"]);
  await fake.stop();
});

/** Starts a process whose worker stops on signals, and sends it SIGTERM while a task of `queue` runs. The task ends with its input. */
async function terminateProcess(queue: string): Promise<{ worker: ChildProcess; task: Awaited<ReturnType<Codeq["create"]>> }> {
  const program = `
    import { Codeq } from "codeq";
    import { once } from "node:events";
    const handle = async (_, { signal }) => {
      console.log("started");
      await once(process.stdin.resume(), "end", { signal }).finally(() => process.stdin.destroy());
      return { done: true };
    };
    new Codeq().worker({ ${queue}: handle }, { stopOnSignals: true, concurrency: 1, graceMs: 600_000 });
    process.once("SIGTERM", () => console.log("signalled"));`;
  const environment = { ...process.env, CODEQ_ENDPOINTS: server.url };
  const worker = spawn(process.execPath, ["--input-type=module", "--eval", program], { env: environment, stdio: ["pipe", "pipe", "inherit"] });
  let printed = "";
  worker.stdout.on("data", (piece: Buffer) => { printed += piece.toString(); });
  const task = await codeq.create(queue, 0);
  await until("the handler runs", () => printed.includes("started"));
  worker.kill("SIGTERM");
  await until("the process has the signal", () => printed.includes("signalled"));
  return { worker, task };
}

test("the first SIGTERM finishes running tasks and claims no more", async () => {
  const { worker, task } = await terminateProcess("finished");
  const next = await codeq.create("finished", 1);
  worker.stdin?.end();
  assert.deepEqual(await once(worker, "exit"), [0, null]);
  assert.deepEqual(await task.result(), { done: true });
  assert.equal((await codeq.task(next.id)).state, "READY");
});

test("the second SIGTERM returns running tasks", async () => {
  const { worker, task } = await terminateProcess("returned");
  worker.kill("SIGTERM");
  assert.deepEqual(await once(worker, "exit"), [0, null]);
  const returned = await codeq.task(task.id);
  assert.deepEqual([returned.state, returned.attempts], ["READY", 0]);
});

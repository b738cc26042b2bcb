import assert from "node:assert/strict";
import { once as event } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";

import { Codeq, isolated, type IsolationOptions, type WorkerEvent } from "../src/index.js";
import { detailsOf } from "../src/stacks.js";
import type { act } from "./handlers.js";
import { startServer } from "./server.js";
import { LONGEST_MS, until } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const module = new URL("handlers.js", import.meta.url);
const handler = (options: IsolationOptions): ReturnType<typeof isolated<typeof act>> => isolated<typeof act>(module, { name: "act", ...options });
const connect = (): Codeq<Record<string, typeof act>> => new Codeq({ endpoints: server.url });
const once = { maxAttempts: 1 };
const serial = { concurrency: 1, onEvent: () => undefined };

/** Writes a module with the text `start` and a handler that returns at once. */
async function writeModule(t: TestContext, start: string): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), "codeq-"));
  t.after(() => rm(folder, { recursive: true }));
  const path = join(folder, "handler.mjs");
  await writeFile(path, `${start}; export default () => "done";`);
  return path;
}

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
    await assert.rejects(exited!.result(), { reason: `the ${mode} of the handler ended with status 3`, errorType: "HandlerCrash" });
    await assert.rejects(uncaught!.result(), {
      state: "DEAD",
      reason: `the ${mode} of the handler failed: in a callback`,
      errorType: "PaperJam",
      errorStack: /in a callback\n +at .*handlers\.js/,
    });
    assert.equal((await healthy!.result()).attempt, 1);
    await assert.rejects(hung.result(), { state: "DEAD" });
  });

  test(`a ${mode} whose import has failed is replaced`, async (t) => {
    await using codeq = new Codeq({ endpoints: server.url });
    const queue = `import-${mode}`;
    const path = await writeModule(t, 'throw new Error("no database")');
    codeq.worker({ [queue]: isolated(path, { mode }) }, serial);
    await assert.rejects((await codeq.create(queue, 0, once)).result(), { reason: "no database" });
    await writeFile(path, 'export default () => "done";');
    assert.deepEqual(await (await codeq.create(queue, 0, once)).result(), { value: "done" });
  });

  test(`what a task leaves in a ${mode} costs the next task no attempt`, async (t) => {
    const log = t.mock.method(console, "error", () => undefined);
    await using codeq = connect();
    const [patient, brief] = [`stray-${mode}`, `stray-brief-${mode}`];
    codeq.worker({ [patient]: handler({ mode }), [brief]: handler({ mode, finishMs: 1 }) }, serial);
    const run = async (queue: string, what: string): Promise<{ place: string }> => (await codeq.create(queue, what, once)).result();
    const places = new Set<string>();
    for (const what of ["leave a timer", "leave a promise"]) {
      const guilty = await codeq.create(patient, what, once);
      const { place } = await guilty.result();
      places.add(place);
      assert.equal((await run(patient, "resume")).place, place);
      assert.match(log.mock.calls.at(-1)?.arguments.join(" ") ?? "", new RegExp(`task ${guilty.id} .*Error: left over`));
    }
    assert.equal(places.size, 2);
    const { place } = await run(brief, "leave a timer");
    assert.notEqual((await run(brief, "resume and wait")).place, place);
  });

  test(`the worker ignores the application's messages from a ${mode}`, async () => {
    await using codeq = connect();
    codeq.worker({ [`send-${mode}`]: handler({ mode }) }, serial);
    assert.equal((await (await codeq.create(`send-${mode}`, "send", once)).result()).attempt, 1);
  });
}

test("a process is replaced after a crash, its time limit and too much memory", async () => {
  await using codeq = connect();
  const handlers = { large: handler({ memoryMaxBytes: 1 }), slow: handler({ timeoutMs: 300 }), missing: handler({ name: "missing" }) };
  codeq.worker(handlers, { concurrency: 1, onEvent: () => undefined });
  const run = async (queue: string, what: string): Promise<{ place: string }> => (await codeq.create(queue, what, once)).result();
  await assert.rejects(run("large", "crash"), { reason: "the process of the handler ended with SIGKILL" });
  assert.notEqual((await run("large", "return")).place, (await run("large", "return")).place);
  await assert.rejects(run("slow", "hang"), { reason: "the handler was killed after its time limit of 300 ms", errorType: "HandlerTimeout" });
  await assert.rejects(run("missing", ""), { reason: /exports no function missing$/ });
  assert.throws(() => isolated("./handlers.js"), { field: "module" });
});

test("the import has its own time limit", async (t) => {
  await using codeq = new Codeq({ endpoints: server.url });
  const slow = isolated(await writeModule(t, "await new Promise((resolve) => setTimeout(resolve, 5_100))"), { timeoutMs: 5_000 });
  const hanging = isolated(await writeModule(t, "await new Promise(() => {})"), { startMs: 200 });
  codeq.worker({ "slow-import": slow, "hanging-import": hanging }, serial);
  const failure = { errorType: "HandlerStartTimeout", reason: /within 200 ms \(startMs\)/ };
  await assert.rejects((await codeq.create("hanging-import", 0, once)).result(), failure);
  assert.deepEqual(await (await codeq.create("slow-import", 0, once)).result(), { value: "done" });
});

test("the processes of a killed handler end with it", { timeout: LONGEST_MS }, async (t) => {
  const listener = createServer().listen(0, "127.0.0.1");
  t.after(() => listener.close());
  await event(listener, "listening");
  const connected = event(listener, "connection");
  await using codeq = connect();
  let error: unknown;
  const onEvent = (failed: WorkerEvent): void => { if (failed.type === "failed") ({ error } = failed); };
  const worker = codeq.worker({ spawning: handler({ killMs: 0 }) }, { onEvent, leaseMs: 15_000 });
  const task = await codeq.create("spawning", `spawn ${(listener.address() as AddressInfo).port}`);
  const [socket] = (await connected) as [Socket];
  t.after(() => socket.destroy());
  await Promise.all([event(socket.resume(), "close"), task.cancel()]);
  await worker.stop();
  assert.deepEqual(detailsOf(error), { errorType: "HandlerKilled" });
});

test("a worker that stops returns the tasks of processes, also of one that hangs", async () => {
  await using codeq = connect();
  // With a free slot, a claim that is under way could get a returned task, which the worker would return again.
  const worker = codeq.worker({ stopped: handler({ killMs: 500 }) }, { concurrency: 2 });
  const tasks = await codeq.createMany("stopped", ["sleep", "hang"]);
  for (const { id } of tasks) await until("the handler runs", async () => (await codeq.task(id)).progress === 50);
  assert.equal((await worker.stop({ graceMs: 0 })).released, 2);
  for (const { id } of tasks) assert.equal((await codeq.task(id)).attempts, 0);
});

test("the module of a handler starts no worker", async (t) => {
  await using codeq = new Codeq({ endpoints: server.url });
  const path = await writeModule(t, `
    import { Codeq } from ${JSON.stringify(new URL("../src/index.js", import.meta.url).href)};
    await new Codeq({ endpoints: "${server.url}" }).worker({ nested() {} }).finished`);
  const { id } = await codeq.create("nested", 0);
  codeq.worker({ nesting: isolated(path) }, serial);
  assert.deepEqual(await (await codeq.create("nesting", 0, once)).result(), { value: "done" });
  assert.equal((await codeq.task(id)).state, "READY");
});

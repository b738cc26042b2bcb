/** Batches that grow, fail and are listed, and tasks that resume. Most tests run against a server and in the test mode. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Batch, type BatchFilter, type BatchTask, Codeq, type Handler, isolated, type Job, PermanentError, RetryError } from "../src/index.js";
import { guarded } from "../src/missing-results.js";
import { TestCodeq } from "../src/testing.js";
import { startServer } from "./server.js";
import * as handlers from "./workflow-handlers.js";
import { until } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const quiet = { onEvent: () => undefined };
const connect = (mode = "server"): Codeq => (mode === "test mode" ? new TestCodeq() : new Codeq({ endpoints: server.url }));

function reach(codeq: Codeq, { batchId }: Batch, ...states: Batch["state"][]): Promise<Batch> {
  return until(`the batch is ${states.join(" or ")}`, async () => {
    const batch = await codeq.batches.get(batchId);
    return states.includes(batch.state) && batch;
  });
}

const ended = (codeq: Codeq, batch: Batch): Promise<Batch> => reach(codeq, batch, "SUCCEEDED", "FAILED");

/** Returns the result of each task of a batch, or its state if it has none. */
async function outcomes(codeq: Codeq, { batchId }: Batch): Promise<unknown[]> {
  const members = await Array.fromAsync(codeq.batches.tasks(batchId));
  return Promise.all(members.map(async ({ state, taskId }) => (taskId && state === "COMPLETED" ? await codeq.result(taskId) : state)));
}

for (const mode of ["server", "test mode", "process", "thread"] as const) {
  const handler = (name: keyof typeof handlers): Handler =>
    mode === "process" || mode === "thread" ? isolated(new URL("workflow-handlers.js", import.meta.url), { name, mode }) : handlers[name];

  test(`a retry neither adds children again nor repeats a step (${mode})`, async () => {
    await using codeq = connect(mode);
    let creations = 0;
    codeq.use({
      create(tasks, next) {
        creations += 1;
        for (const { options } of tasks) options.labels = { creation: String(creations) };
        return next();
      },
    });
    const errors: unknown[] = [];
    const leaves = new Set<string>();
    const leaf = (number: number, job: Job): number => {
      if (number > 0) leaves.add(`${number} ${job.labels.creation ?? ""}`);
      return number;
    };
    codeq.worker(
      { grow: handler("grow"), total: handler("total"), leaf },
      { onEvent: (event) => event.type === "failed" && errors.push((event.error as Error).message) },
    );
    const tasks = [{ queue: "grow", payload: "leaf" }, { queue: "total", payload: null, dependsOnAll: true }];
    const batch = await ended(codeq, await codeq.batches.create(tasks));
    assert.deepEqual([batch.state, batch.counts.completed, errors], ["SUCCEEDED", 6, ["string after charge and nothing"]]);
    assert.deepEqual([...leaves].sort(), ["1 2", "10 3", "1000 4", "2 2"]);
    const [root, sum] = await outcomes(codeq, batch);
    const charged = { at: new Date(0).toISOString(), attempt: 1 };
    assert.deepEqual(root, { value: 200, charged, nothing: null, ran: [], refusal: "invalid_dependency", child: ["child", { depth: "1" }, true] });
    assert.deepEqual(sum, { value: 213 });
    const results = await Array.fromAsync(codeq.batches.results(batch.batchId));
    assert.deepEqual(results.map(({ number }) => number), [0, 2, 3, 4, 5]);
    const child = await codeq.batches.get(results[4]?.childBatchId ?? "");
    assert.deepEqual([child.parentId, child.called.map(({ when }) => when)], [batch.batchId, ["succeeded"]]);
  });

  test(`the mistakes of a handler have clear errors (${mode})`, async () => {
    await using codeq = connect(mode);
    codeq.worker({ mistake: handler("mistake") }, { ...quiet, concurrency: 1 });
    const mistakes = [
      ["large", "FAILED", /state_too_large/],
      ["large together", "FAILED", /state_too_large/],
      ["no JSON", "FAILED", /cannot save "b".*BigInt/],
      ["same name", "DEAD", /already has a step "a"/],
      ["long name", "DEAD", /must have 1 to 128 bytes/],
      ["long key", "DEAD", /must have 1 to 120 bytes/],
      ["add", "DEAD", /not_in_batch/],
      ["read", "DEAD", /not_in_batch/],
    ] as const;
    for (const [what, state, reason] of mistakes) {
      const task = await codeq.create("mistake", what, { maxAttempts: 1 });
      await assert.rejects(task.result(), { state, reason });
      assert.deepEqual(Object.keys((await codeq.task(task.id)).savedState), ["a"]);
    }
  });
}

for (const mode of ["server", "test mode"]) {
  test(`each dependency says what a failure means (${mode})`, async () => {
    await using codeq = connect(mode);
    const act = (fails: boolean, { dependsOn }: Job): object => {
      if (fails) throw new PermanentError("no");
      return Object.fromEntries(dependsOn.map(({ name, state, taskId, result }) => [name, [state ?? result, taskId !== ""]]));
    };
    codeq.worker({ act }, quiet);
    const task = { queue: "act", payload: false };
    const created = await codeq.batches.create([
      { ...task, name: "good" },
      { ...task, name: "bad", payload: true },
      { ...task, name: "skipped", dependsOn: ["bad"], ifFailed: "cancel" },
      { ...task, dependsOn: [{ name: "good" }, { name: "bad", ifFailed: "run" }, { name: "skipped", ifFailed: "run" }], ifFailed: "cancel" },
      { ...task, dependsOn: ["bad"] },
      { ...task, dependsOnAll: true, ifFailed: "run" },
      { ...task, dependsOnAll: true, ifFailed: "cancel" },
      { ...task, dependsOnAll: true },
    ]);
    const batch = await ended(codeq, created);
    const seen = { good: [{}, true], bad: ["FAILED", true], skipped: ["CANCELLED", false] };
    assert.deepEqual([batch.state, await outcomes(codeq, batch)], ["FAILED", [{}, "FAILED", "CANCELLED", seen, "WAITING", {}, "CANCELLED", "WAITING"]]);
    const members = await Array.fromAsync(codeq.batches.tasks(batch.batchId));
    assert.deepEqual([members[3]?.dependsOn, members[5]?.dependsOnAll], [[0, 1, 2], true]);
  });

  test(`a handler adds a list with equal parts once (${mode})`, async () => {
    await using codeq = connect(mode);
    const large = { queue: "large", payload: "é".repeat(400_000) };
    const typed = {
      large: (text: string) => text.length,
      many: async (_: null, job: Job): Promise<void> => {
        await job.addTasks(Array<typeof large>(9).fill(large));
        await job.addTasks(Array<typeof large>(9).fill(large));
        await job.addTasks(Array<typeof large>(4).fill(large), { key: "more" });
        // @ts-expect-error The payload has the wrong type.
        await job.addTasks<{ large: (text: string) => number }>([{ queue: "large", payload: [] }]);
      },
    };
    codeq.worker(typed);
    assert.equal((await ended(codeq, await codeq.batches.create([{ queue: "many", payload: null }]))).counts.completed, 15);
  });
}

for (const isStamped of [false, true]) {
  test(`a retry adds only new children (${isStamped ? "with" : "without"} middleware)`, async () => {
    await using codeq = new Codeq({ endpoints: server.url, onWarning: () => undefined });
    codeq.use({
      create(tasks, next) {
        if (isStamped) for (const { options } of tasks) options.labels = { stamp: String(Math.random()) };
        return next();
      },
    });
    const seen: Record<string, number> = {};
    const row = ([kind]: [string]): number => (seen[kind] = (seen[kind] ?? 0) + 1);
    const task = (...payload: unknown[]): BatchTask => ({ queue: "row", payload });
    const table = async (_: null, { attempt, addTasks, addBatch }: Job): Promise<void> => {
      const rows = [...Array<null>(19 + attempt).keys()].reverse();
      await addTasks(rows.map((number) => task("row", number)));
      await addTasks(Array<BatchTask>(3 + attempt).fill(task("long", "x".repeat(800_000))));
      await addTasks([task("order", { a: 1, b: 2 })]);
      await addTasks([task("order", { b: 2, a: 1 })]);
      await addTasks(rows.map((number) => ({ ...task("keyed", attempt), key: String(number) })));
      await addBatch(rows.map((number) => task("child", number)), isStamped ? { batchKey: "rows" } : {});
      if (attempt === 1) throw new RetryError("once more", { delayMs: 1 });
    };
    codeq.worker({ row, table }, quiet);
    await ended(codeq, await codeq.batches.create([{ queue: "table", payload: null }]));
    assert.deepEqual(seen, { row: 21, long: 5, order: 2, keyed: 21, child: 21 });
  });
}

test("a batch is repaired, and its missing results are errors", async () => {
  await using codeq = connect();
  const repair = async (what: string, job: Job): Promise<object> => {
    if (what === "fail") throw new PermanentError("no paper");
    if (what === "nest") for (const dependsOnAll of [true, false]) await job.addBatch([{ queue: "repair", payload: "inner", dependsOnAll }]);
    return { what };
  };
  const apart = isolated(new URL("workflow-handlers.js", import.meta.url), { name: "read", mode: "thread" });
  codeq.worker({ repair, read: handlers.read, apart }, quiet);
  const readers = ["read", "apart"].map((queue) => ({ queue, payload: null, dependsOn: ["bad"], dependsOnAll: true }));
  const tasks = [{ queue: "repair", payload: "fail", name: "bad" }, { queue: "repair", payload: "nest" }, ...readers];
  const { batchId } = await ended(codeq, await codeq.batches.create(tasks));
  const waiting = await Array.fromAsync(codeq.listWaiting({ batchId }));
  assert.deepEqual(waiting.map((each) => each.waiting.dependsOn), [[`${batchId}.0`], [`${batchId}.0`]]);
  const { operationId } = await codeq.retryMany({ batchId, state: "FAILED" }, { savedState: "clear", dryRun: true });
  assert.equal((await codeq.operations.wait(operationId)).processed, 1);
  await ended(codeq, await codeq.batches.rerun(batchId, 0));
  const [bad] = await Array.fromAsync(codeq.batches.tasks(batchId));
  assert.deepEqual([bad?.reruns, bad?.error?.includes("no paper")], [1, true]);
  assert.equal((await codeq.batches.skip(batchId, "bad")).counts.skipped, 1);
  const code = "result_not_found";
  for (const { id } of waiting) assert.deepEqual(await codeq.result(id), { value: [code, code, { what: "nest" }, { what: "inner" }, code] });
  const [skipped] = await Array.fromAsync(codeq.batches.results(batchId));
  assert.throws(() => skipped?.result, { code });
  assert.throws(() => guarded({ number: 0, resultOmitted: true, result: undefined }).result, /no longer keeps/);
});

test("batches are listed and redriven", async () => {
  await using codeq = connect();
  const once = async (_: null, job: Job): Promise<void> => {
    if (job.saved("tried")) return;
    await job.save("tried", true);
    throw new PermanentError("the first time");
  };
  codeq.worker({ once, parent: (_, job) => job.addBatch([{ queue: "once", payload: null }]) }, quiet);
  const labels = { suite: "listed" };
  const tasks = [{ queue: "once", payload: null }, { queue: "parent", payload: null }];
  const failed = await ended(codeq, await codeq.batches.create(tasks, { name: "Nightly Import", labels }));
  const others: string[] = [];
  while (others.length < 120) others.push((await codeq.batches.create([], { name: `open ${others.length}`, labels, open: true })).batchId);
  const ids = async (filter: BatchFilter): Promise<string[]> => (await Array.fromAsync(codeq.batches.list(filter))).map(({ batchId }) => batchId);
  assert.deepEqual((await ids({ labels, state: "OPEN" })).sort(), others.toSorted());
  assert.deepEqual(await ids({ labels, state: ["FAILED", "CANCELLED"] }), [failed.batchId]);
  assert.deepEqual([await ids({ name: "open 7" }), await ids({ search: "LY imp" })], [[others[7]], [failed.batchId]]);
  const [child] = await ids({ parentId: failed.batchId });
  const found = await Array.fromAsync(codeq.list({ batchId: failed.batchId, state: "FAILED" }));
  assert.deepEqual(new Set(found.map(({ batchId }) => batchId)), new Set([failed.batchId, child]));
  const { operationId } = await codeq.batches.redrive(failed.batchId, { delayMs: 1, priority: 3 });
  assert.equal((await codeq.operations.wait(operationId)).changed, 2);
  await reach(codeq, failed, "SUCCEEDED");
  await assert.rejects(codeq.batches.redrive((await codeq.batches.cancel(others[0]!)).batchId), { code: "batch_sealed" });
});

test("a long list is sent in parts, and continues after an error", async () => {
  await using codeq = connect();
  function* tasks(brokenAt?: number): Generator<BatchTask> {
    for (let number = 0; number <= 20_000; number += 1) {
      if (number === brokenAt) throw new Error("the source has failed");
      yield { queue: "long", payload: number };
    }
  }
  const options = { name: "long", idempotencyKey: "long" };
  await assert.rejects(codeq.batches.createInParts(tasks(15_000), options), /the source/);
  const [begun] = await Array.fromAsync(codeq.batches.list({ name: "long" }));
  assert(begun);
  assert.deepEqual([begun.state, begun.counts.active], ["OPEN", 10_000]);
  for (const list of [tasks(), tasks()]) {
    const batch = await codeq.batches.createInParts(list, options);
    assert.deepEqual([batch.batchId, batch.state, batch.counts.active], [begun.batchId, "RUNNING", 20_001]);
  }
  await codeq.batches.cancel(begun.batchId);
  const results = await Array.fromAsync(codeq.batches.results(begun.batchId));
  assert.deepEqual([results.length, results.every(({ number }, place) => number === place)], [20_001, true]);
});

test("large tasks are split by bytes", async () => {
  await using codeq = connect();
  async function* large(): AsyncGenerator<BatchTask> {
    for (let count = 0; count < 40; count += 1) yield { queue: "bytes", payload: await sleep(0, "é".repeat(250_000)) };
  }
  const { batchId } = await codeq.batches.createInParts([], { open: true });
  const batch = await codeq.batches.addInParts(batchId, large(), { seal: true });
  assert.deepEqual([batch.state, batch.counts.active], ["RUNNING", 40]);
});

test("queues and tenants can have slow rates", async () => {
  await using codeq = connect();
  const limits = { claimIntervalSeconds: 3_600, claimBurst: 1, claimIntervalSecondsPerKey: 7_200, claimBurstPerKey: 1 };
  assert.deepEqual((await codeq.queues.updatePolicy("slow", { limits })).limits, limits);
  const ofTenant = { claimIntervalSeconds: 600, claimBurst: 8 };
  assert.deepEqual([await codeq.quotas.setLimits("other", ofTenant), await codeq.quotas.limits("other")], [ofTenant, ofTenant]);
  await assert.rejects(codeq.quotas.setLimits("other", { maxInFlight: NaN }), { field: "maxInFlight" });
  assert.deepEqual(await codeq.quotas.setLimits("other", {}), {});
});

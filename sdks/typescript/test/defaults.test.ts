/** The options for full queues, redrives and intervals, and their defaults. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Codeq, type Job } from "../src/index.js";
import { startServer } from "./server.js";
import { until } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

/** Returns a client that does not retry after status 429, and limits `queue` to one pending task. */
async function connect(queue: string): Promise<Codeq> {
  const codeq = new Codeq({ endpoints: server.url, retryMs: 0 });
  await codeq.queues.setPolicy(queue, { limits: { maxPending: 1 } });
  return codeq;
}

test("a full queue refuses the tasks of a batch", async () => {
  await using codeq = await connect("full");
  const task = { queue: "full", payload: 1 };
  const [refuse, full] = [{ whenFull: "refuse" }, { code: "queue_full" }] as const;
  const { batchId } = await codeq.batches.create([{ queue: "parent", payload: 1 }, task, task], { open: true });
  await codeq.batches.create([task], { whenFull: "wait" });
  await assert.rejects(codeq.batches.create([task], refuse), full);
  await assert.rejects(codeq.batches.addInParts(batchId, [task], refuse), full);
  const firstPart = Array.from({ length: 4 }, () => ({ queue: "other", payload: "x".repeat(900_000) }));
  await assert.rejects(codeq.batches.createInParts([...firstPart, task], refuse), full);

  const parent = async (_: number, job: Job): Promise<void> => {
    await assert.rejects(job.addTasks([task], refuse), full);
    await assert.rejects(job.addBatch([task], refuse), full);
  };
  const [stored] = await Array.fromAsync(codeq.batches.tasks(batchId));
  codeq.worker({ parent });
  await codeq.result(stored!.taskId!);
});

test("a redrive keeps outcomes, skips full queues and can be forced", async () => {
  await using codeq = await connect("forced");
  const dependent = { queue: "other", payload: 2, dependsOn: ["a"], ifFailed: "cancel" } as const;
  const { batchId } = await codeq.batches.create([{ queue: "forced", payload: 1, name: "a" }, dependent], { open: true, onRedrive: "keep" });
  const id = (await Array.fromAsync(codeq.batches.tasks(batchId)))[0]!.taskId!;
  const counts = async () => (await codeq.batches.get(batchId)).counts;
  await codeq.cancel(id);
  await until("the dependent is cancelled", async () => (await counts()).cancelled === 2);
  await codeq.redrive(id);
  await until("the batch counts the task again", async () => (await counts()).active === 1);
  assert.equal((await counts()).cancelled, 1);

  await codeq.batches.cancel(batchId);
  for (const options of [{}, { force: false }]) await assert.rejects(codeq.redrive(id, options), { code: "batch_sealed" });
  const filler = await codeq.create("forced", 3);
  const { operationId } = await codeq.retryMany({ queue: "forced", state: "CANCELLED" }, { force: true, whenFull: "refuse" });
  assert.deepEqual((await codeq.operations.wait(operationId)).skippedBy, { full: 1 });
  await codeq.cancel(filler.id);
  assert.equal((await codeq.redrive(id, { force: true })).state, "READY");
});

test("an interval counts from its start, and countsFromStart is refused", async () => {
  await using codeq = await connect("interval");
  for (const hour of [14, 0]) {
    const options = { intervalMs: 86_400_000, startAt: new Date(Date.UTC(2100, 0, 1, hour)) };
    const { nextRuns } = await codeq.schedules.set("interval", `at-${hour}`, 1, options);
    assert.deepEqual(new Date(nextRuns[0]!.at), options.startAt);
  }
  const schedule = { queue: "interval", name: "daily", payload: 1, intervalMs: 86_400_000, countsFromStart: false };
  const refusal = { field: "countsFromStart", message: /multiple of the interval/ };
  await assert.rejects(codeq.schedules.set("interval", "daily", 1, schedule), refusal);
  assert.throws(() => codeq.worker({ interval: () => 1 }, { owner: "shop", schedules: [schedule] }), refusal);
});

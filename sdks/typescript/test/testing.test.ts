import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Job, ReleaseError, RetryError, TaskError } from "../src/index.js";
import { TestCodeq } from "../src/testing.js";
import { IS_TIMED } from "./time.js";

test("tasks run in the process, without delays and backoff", async () => {
  await using codeq = new TestCodeq();
  codeq.worker(
    {
      mail: ({ to }: { to: string }, { attempt }) => {
        if (attempt < 3) throw new RetryError("busy", { delayMs: 60_000 });
        return { sent: to, attempt };
      },
    },
    { onEvent: () => undefined },
  );
  const task = await codeq.create("mail", { to: "a" }, { delayMs: 60_000 });
  assert.deepEqual(await task.result(), { sent: "a", attempt: 3 });
  await codeq.createMany("mail", [{ to: "b" }, { to: "c" }]);
  await codeq.idle();
  assert.deepEqual(codeq.tasks("mail").map(({ payload, state }) => [payload, state]), [
    [{ to: "a" }, "COMPLETED"],
    [{ to: "b" }, "COMPLETED"],
    [{ to: "c" }, "COMPLETED"],
  ]);
});

test("tasks without a worker wait, and can be cancelled", async () => {
  await using codeq = new TestCodeq();
  const task = await codeq.create("report", {}, { idempotencyKey: "one" });
  assert.equal((await codeq.create("report", {}, { idempotencyKey: "one" })).id, task.id);
  await assert.rejects(codeq.create("report", { other: 1 }, { idempotencyKey: "one" }), { code: "idempotency_conflict" });
  await assert.rejects(codeq.create("no spaces", {}), { code: "invalid_command" });
  await codeq.idle();
  assert.equal(codeq.tasks()[0]?.state, "READY");
  assert.equal(await task.cancel(), "CANCELLED");
  await assert.rejects(task.result(), TaskError);
});

test("a key can be bound until the end of its task", async () => {
  await using codeq = new TestCodeq();
  const unique = { idempotencyKey: "report", idempotencyMode: "untilEnded" } as const;
  const first = await codeq.create("report", 1, unique);
  assert.equal((await codeq.create("report", 2, unique)).id, first.id);
  const last = await codeq.create("report", 3, { ...unique, idempotencyMode: "replace" });
  assert.deepEqual(codeq.tasks().map(({ state }) => state), ["CANCELLED", "READY"]);
  await last.cancel();
  assert.notEqual((await codeq.create("report", 4, unique)).id, last.id);
});

test("a handler reports its progress and returns the task for later", async () => {
  await using codeq = new TestCodeq();
  let calls = 0;
  const film = async (_: unknown, job: Job): Promise<void> => {
    calls += 1;
    await job.progress(20 * calls, job.labels.customer);
    if (calls < 3) throw new ReleaseError("no camera", { delayMs: 60_000 });
  };
  codeq.worker({ film }, { onEvent: () => undefined });
  await (await codeq.create("film", {}, { labels: { customer: "7" } })).result();
  const [task] = codeq.tasks();
  assert.deepEqual([task?.progress, task?.progressText, task?.attempts], [60, "7", 1]);
});

test("a task that always fails becomes a dead letter", async () => {
  await using codeq = new TestCodeq();
  codeq.worker({ a: () => { throw new Error("broken"); } }, { onEvent: () => undefined });
  await assert.rejects((await codeq.create("a", {})).result(), { state: "DEAD", reason: "broken" });
});

test("the worker extends the leases of long tasks, and sees cancellations", async () => {
  await using codeq = new TestCodeq();
  const interruptions: unknown[] = [];
  const long = async (ms: number, job: Job): Promise<void> => {
    await sleep(ms, undefined, { signal: job.signal }).finally(() => interruptions.push(job.interruption));
  };
  const leaseMs = IS_TIMED ? 500 : 8_000;
  codeq.worker({ long }, { leaseMs, onEvent: () => undefined });
  const [kept, cancelled] = await codeq.createMany("long", [leaseMs + 1_000, 600_000]);
  assert.deepEqual(await kept?.result(), {});
  assert.equal(await cancelled?.cancel(), "LEASED");
  await codeq.idle();
  assert.deepEqual(interruptions, [undefined, "cancelled"]);
  assert.equal(codeq.tasks()[1]?.state, "CANCELLED");
});

test("a task exists even if its creation is not awaited", async () => {
  await using codeq = new TestCodeq();
  codeq.worker({ a: () => 1 });
  void codeq.create("a", {});
  await codeq.idle();
  assert.equal(codeq.tasks()[0]?.state, "COMPLETED");
});

test("a worker runs and stops under fake timers", async (t) => {
  t.mock.timers.enable();
  const codeq = new TestCodeq();
  codeq.worker({ a: () => 1 }, { owner: "shop", schedules: [] });
  await codeq.create("a", {});
  await codeq.idle();
  await codeq.close();
  assert.equal(codeq.tasks()[0]?.state, "COMPLETED");
});

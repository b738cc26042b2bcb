/** The warnings and refusals around unique tasks, fan-in, declarations and stops. The conformance scenarios cover their main paths. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";

import { Codeq, type Job, ReleaseError, requireResult } from "../src/index.js";
import { TestServer } from "../src/testing.js";

let server: TestServer;
before(async () => { server = await TestServer.start(); });
after(() => server.close());

async function nextWarning(): Promise<string> {
  return String(await once(process, "warning"));
}

test("a mode without a key warns, and each call creates a task", async () => {
  const warning = nextWarning();
  const tasks = await server.client.createMany("keyless", [1, 1], { idempotencyMode: "untilEnded" });
  assert.notEqual(tasks[0]?.id, tasks[1]?.id);
  assert.match(await warning, /idempotencyMode has no effect without an idempotencyKey/);
});

test("an empty filter by queue is refused", async () => {
  await assert.rejects(Array.fromAsync(server.client.batches.results("batch", { queue: [] })), { field: "queue" });
});

test("a child batch has no result unless the list includes it", () => {
  assert.throws(() => requireResult({ number: 1, state: "COMPLETED", childBatchId: "child" }), /the option children/);
});

test("a superseded declaration warns", async () => {
  const warned: string[] = [];
  await using codeq = new Codeq({ endpoints: server.url, token: "", onWarning: ({ detail }) => warned.push(detail) });
  const declare = (cron: string) => codeq.schedules.declare("shop", [{ queue: "report", name: "nightly", payload: null, cron }]);
  for (const cron of ["0 2 1 1 *", "* 2 1 1 *"]) await declare(cron);
  assert.equal(warned.length, 0);
  assert.equal((await declare("0 2 1 1 *")).inEffect, false);
  assert.match(warned.join(), /the schedules of shop are unchanged/);
});

test("with countInterrupted, a handler can still release its task, and one that hangs is named", async () => {
  const handlers = new EventTarget();
  let count = 0;
  const counted = async (hangs: boolean, { signal }: Job): Promise<never> => {
    if ((count += 1) === 2) handlers.dispatchEvent(new Event("started"));
    await once(hangs ? handlers : signal, "abort");
    throw new ReleaseError();
  };
  const tasks = await server.client.createMany("counted", [true, false], { maxAttempts: 1 });
  const worker = server.client.worker({ counted }, { countInterrupted: true, stopMs: 100, onEvent: () => undefined });
  await once(handlers, "started");
  const [warning] = await Promise.all([nextWarning(), worker.stop({ graceMs: 0 })]);
  const [hanging, released] = await Promise.all(tasks.map(({ id }) => server.client.task(id)));
  assert.deepEqual([hanging?.state, hanging?.error], ["DEAD", "the worker has stopped before the handler finished"]);
  assert.deepEqual([released?.state, released?.attempts], ["READY", 0]);
  assert.ok(warning.includes(`still run: ${hanging!.id};`), warning);
});

/** Searches for tasks. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Codeq, type TaskFilter } from "../src/index.js";
import { startFake, startServer } from "./server.js";

test("a filter has conditions on payloads, ids and processes", async (t) => {
  const server = await startServer();
  t.after(server.stop);
  await using codeq = new Codeq({ endpoints: server.url });
  const found = async (filter: TaskFilter): Promise<string[]> => (await Array.fromAsync(codeq.list(filter))).map(({ id }) => id);
  const first = await codeq.create("orders", { order: { id: 100015, paid: true, note: null }, to: "Ada: a&b" });
  const second = await codeq.create("orders", { order: { id: 100016, paid: false } });
  assert.deepEqual(await found({ payloadContains: "ADA: A&B" }), [first.id]);
  assert.deepEqual(await found({ payloadFields: { "order.id": 100015, "order.paid": true, "order.note": null, to: "Ada: a&b" } }), [first.id]);
  assert.deepEqual(await found({ payloadFields: { "order.id": 100015, "order.paid": false } }), []);
  assert.deepEqual(await found({ shortId: second.id.replaceAll("-", "").slice(-15).replace(/^0+(?=.{4})/, "") }), [second.id]);
  await assert.rejects(codeq.cancelMany({ payloadFields: {} }), { code: "invalid_field", field: "payloadFields" });
  await codeq.cancelMany({ queue: "orders", payloadFields: { "order.paid": false } });
  await assert.rejects(second.result(), { state: "CANCELLED" });
  await new Promise((started) => {
    codeq.worker({ orders: (_, { signal }) => { started(true); return once(signal, "abort"); } }, { instance: "search-1", graceMs: 0 });
  });
  assert.deepEqual((await Array.fromAsync(codeq.list({ instance: "search-1" }))).map(({ id, instance }) => [id, instance]), [[first.id, "search-1"]]);
  assert.deepEqual(await found({ instance: "search-2" }), []);
});

test("lists follow partial pages without tasks, show their progress, and can be stopped", async (t) => {
  const fake = await startFake(({ url = "" }, response) => {
    const number = Number(/cursor=(\d+)/.exec(url)?.[1] ?? 0);
    const page = number === 2 ? { tasks: [{ id: "found" }] } : { tasks: [], partial: true, nextCursor: String(number + 1) };
    response.end(JSON.stringify({ ...page, scanned: 10 }));
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url });
  for (const owner of [codeq, codeq.deadLetters]) {
    const progress: number[] = [];
    const tasks = await Array.fromAsync(owner.list({ payloadContains: "ada" }, { onProgress: (scanned) => progress.push(scanned) }));
    assert.deepEqual([tasks.map(({ id }) => id), progress], [["found"], [10, 20, 30]]);
    const stop = new AbortController();
    await assert.rejects(Array.fromAsync(owner.list({}, { signal: stop.signal, onProgress: () => { stop.abort(); } })), { name: "AbortError" });
  }
});

/** A value arrives as it was sent, or the producer refuses it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { parse } from "../src/json.js";
import { TestCodeq } from "../src/testing.js";

test("a payload that JSON would change is refused", async () => {
  await using codeq = new TestCodeq();
  for (const value of [new Set([1]), new Map(), NaN, Infinity, new Uint8Array(1), Promise.resolve(), 1n]) {
    await assert.rejects(codeq.create("a", { list: [value] }), { code: "invalid_body", field: "payload" });
  }
  assert.deepEqual(codeq.tasks(), []);
});

test("the types say that a date arrives as a string", async () => {
  const handlers = { now: () => ({ at: new Date(0) }), then: ({ at }: { at: Date }) => at.getTime() };
  await using codeq = new TestCodeq<typeof handlers>();
  codeq.worker({ now: handlers.now });
  const { at }: { at: string } = await (await codeq.create("now", null)).result();
  assert.equal(at, "1970-01-01T00:00:00.000Z");
  // @ts-expect-error The handler would get a string.
  await codeq.create("then", { at: new Date() });
});

test("large integers are exact with the option bigints, and cause a warning without", async () => {
  await using codeq = new TestCodeq({ bigints: true });
  codeq.worker({ echo: (payload: unknown) => payload });
  const payload = { id: 1234567890123456789n, text: '":1234567890123456789', numbers: [-9007199254740993n, 1e20, 0.1234567890123456] };
  assert.deepEqual(await (await codeq.create("echo", payload)).result(), payload);
  const warned = once(process, "warning");
  assert.equal(typeof (parse("[1234567890123456789]", false) as unknown[])[0], "number");
  assert.match(String((await warned)[0]), /set the option bigints/);
});

test("an option of another library is refused, and an unknown one causes a warning", async () => {
  await using codeq = new TestCodeq();
  await assert.rejects(codeq.create("a", 1, { delay: 60_000 } as object), { field: "delay", message: /use delayMs/ });
  await assert.rejects(codeq.create("a", 1, { backoff: { type: "fixed" } as object }), { field: "backoff.type" });
  const warned = once(process, "warning");
  await codeq.create("a", 1, { colour: "red" } as object);
  assert.match(String((await warned)[0]), /the option colour is unknown/);
});

/** No value changes silently on its way. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { parse } from "../src/json.js";
import { TestCodeq } from "../src/testing.js";

test("with strictJson, a payload that JSON would change is refused", async () => {
  await using codeq = new TestCodeq({ strictJson: true });
  for (const value of [new Set([1]), new Map(), NaN, Infinity, new Uint8Array(1), Promise.resolve(), 1n]) {
    await assert.rejects(codeq.create("a", { list: [value] }), { code: "invalid_body", field: "payload" });
  }
  assert.deepEqual(codeq.tasks(), []);
});

test("a value that JSON lacks causes a warning, and collections keep their content", async () => {
  const warnings: string[] = [];
  const listener = ({ message }: Error): number => warnings.push(message);
  process.on("warning", listener);
  const cycle = new Set<unknown>();
  const handlers = { echo: (payload: unknown) => ({ payload, ages: new Map([[1, new Set(["a"])]]) }), cycle: () => ({ cycle: cycle.add({ cycle }) }) };
  await using codeq = new TestCodeq<typeof handlers>();
  codeq.worker(handlers);
  const result: { ages: [number, string[]][] } = await (await codeq.create("echo", [new Set([1]), NaN, new Uint8Array([7])])).result();
  assert.deepEqual(result, { payload: [[1], null, { 0: 7 }], ages: [[1, ["a"]]] });
  assert.deepEqual(await (await codeq.create("cycle", null)).result(), { cycle: {} });
  await nextTurn();
  process.off("warning", listener);
  assert.match(warnings.join("\n"), /Set becomes an array.*\n.*NaN.*\n.*bytes.*\n.*becomes \{\}$/);
});

test("the types accept any JSON, and a date where the handler also takes a string", async () => {
  type Value = string | number | null | Value[] | { [name: string]: Value };
  const handlers = { echo: (value: Value) => ({ value }), at: ({ at }: { at: Date | string }) => new Date(at).getTime() };
  await using codeq = new TestCodeq<typeof handlers>();
  codeq.worker(handlers);
  const value: Value = JSON.parse('{"list":[1]}') as Value;
  const echoed: { value: Value } = await (await codeq.create("echo", value)).result();
  assert.deepEqual([echoed, await (await codeq.create("at", { at: new Date(5) })).result()], [{ value }, { value: 5 }]);
});

test("the types say that a date arrives as a string", async () => {
  const handlers = { now: () => ({ at: new Date(0) }) };
  await using codeq = new TestCodeq<typeof handlers>();
  codeq.worker({ now: handlers.now });
  const { at }: { at: string } = await (await codeq.create("now", null)).result();
  assert.equal(at, "1970-01-01T00:00:00.000Z");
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

test("an option that is unknown or has no usable value causes a warning", async () => {
  await using codeq = new TestCodeq({ onWarning: () => undefined });
  const cases: [object, RegExp][] = [
    [{ delay: 60_000 }, /the option delay is unknown.*use delayMs/],
    [{ backoff: { type: "fixed" } }, /backoff\.type.*use policy/],
    [{ backoff: 1_000 }, /backoff has no effect/],
    [{ expiresInMs: Infinity }, /expiresInMs is Infinity/],
    [{ colour: "red" }, /the option colour is unknown/],
  ];
  for (const [options, text] of cases) {
    const warned = once(process, "warning");
    await codeq.create("a", 1, options);
    assert.match(String((await warned)[0]), text);
  }
  await assert.rejects(codeq.quotas.set("a", { tasks: 1 } as object), { field: "tasks", message: /use maxTasks/ });
});

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Codeq, CodeqError, CreateManyError, TaskError } from "../src/index.js";
import { startFake, startServer } from "./server.js";
import { assertTimely, timesOut } from "./time.js";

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

/** Returns a check of the code, the field and the certainty of an error. */
function refusal(code: string, field?: string, definite = true): (error: unknown) => boolean {
  return (error) => {
    assert(error instanceof CodeqError, String(error));
    assert.deepEqual([error.code, error.field, error.definite], [code, field, definite], error.message);
    assert.match(error.message, new RegExp(`\\(${code}\\)$`));
    return true;
  };
}

test("a task has the payload and the options that were given", async () => {
  const runAt = new Date(Date.now() + 60_000);
  const options = { priority: 7, maxAttempts: 3, idempotencyKey: "one", runAt };
  const created = await codeq.create("options", { text: "grüße", list: [1, null] }, options);
  const task = await codeq.task(created.id);
  assert.deepEqual(task.payload, { text: "grüße", list: [1, null] });
  assert.deepEqual([task.queue, task.state, task.priority, task.maxAttempts], ["options", "DELAYED", 7, 3]);
  assert.equal(task.runAt?.getTime(), runAt.getTime());
  const again = await codeq.create("options", { text: "grüße", list: [1, null] }, options);
  assert.deepEqual([again.id, again.isReplayed, created.isReplayed], [created.id, true, false]);
});

test("a task has its rare options", async () => {
  const task = await codeq.create("options", {}, {
    idempotencyKey: "rare",
    idempotencyMode: "untilEnded",
    orderingKey: "order-7",
    fairnessKey: "acme",
    backoff: { policy: "fixed", baseMs: 1_500 },
    expiresInMs: 3_600_000,
    attemptTimeoutMs: 60_000,
    labels: { customer: "7" },
  });
  assert.deepEqual([task.labels, task.expiresAt?.getTime()], [{ customer: "7" }, task.createdAt.getTime() + 3_600_000]);
  const shown = await codeq.request<Record<string, unknown>>("GET", `/v1/codeq/tasks/${task.id}`);
  const { idempotencyMode, orderingKey, fairnessKey, retry, attemptTimeoutSeconds } = shown;
  assert.deepEqual([idempotencyMode, orderingKey, fairnessKey, attemptTimeoutSeconds], ["untilEnded", "order-7", "acme", 60]);
  assert.deepEqual(retry, { policy: "fixed", baseSeconds: 1.5 });
});

test("bad input is refused with the server's code, and has no effect", async () => {
  const circular: Record<string, unknown> = {};
  circular.self = circular;
  await assert.rejects(codeq.create("no spaces", {}), refusal("invalid_command", "command"));
  await assert.rejects(codeq.create("a", circular), refusal("invalid_body", "payload"));
  await assert.rejects(codeq.create("a", () => 1), refusal("invalid_body", "payload"));
  await assert.rejects(codeq.create("a", "x".repeat(2 << 20)), refusal("payload_too_large", "payload"));
  await assert.rejects(codeq.create("a", "x".repeat(4 << 20)), refusal("payload_too_large", "payload"));
  await assert.rejects(codeq.create("a", {}, { priority: 10 }), refusal("invalid_field", "priority"));
  await assert.rejects(codeq.create("a", {}, { delayMs: NaN }), refusal("invalid_delay", "delayMs"));
  await assert.rejects(codeq.create("a", {}, { runAt: new Date("tomorrow") }), refusal("invalid_run_at", "runAt"));
  await assert.rejects(codeq.create("a", {}, { expiresAt: new Date("tomorrow") }), refusal("invalid_field", "expiresAt"));
  await assert.rejects(codeq.create("a", {}, { attemptTimeoutMs: 1 }), refusal("invalid_field", "attemptTimeoutMs"));
  await assert.rejects(codeq.create("a", {}, { labels: { "a b": "c" } }), refusal("invalid_field", "labels"));
  await assert.rejects(codeq.task("../unknown"), refusal("task_not_found"));
  await assert.rejects(codeq.result("unknown"), refusal("task_not_found"));
  assert.throws(() => codeq.worker({}), refusal("invalid_field", "handlers"));
  assert.throws(() => new Codeq({ endpoints: "ftp://a" }), refusal("invalid_field", "endpoints"));
  assert.throws(() => new Codeq({ endpoints: [] }), refusal("invalid_field", "endpoints"));
  assert.throws(() => new Codeq({ token: "a\nb" }), refusal("invalid_field", "token"));
});

test("createMany returns the created tasks together with the errors", async () => {
  const tasks = await codeq.createMany("many", [...Array(201).keys()], (payload) => ({ priority: payload % 10 }));
  assert.deepEqual(tasks.map((task) => task.payload), [...Array(201).keys()]);
  assert.equal(tasks[13]?.priority, 3);
  await assert.rejects(codeq.createMany("many", [1, "x".repeat(2 << 20), () => 1, 4]), (error) => {
    assert(error instanceof CreateManyError);
    assert.deepEqual(error.tasks.map((task) => task?.payload), [1, undefined, undefined, 4]);
    assert.deepEqual(error.failures.map((failure) => failure?.code), [undefined, "payload_too_large", "invalid_body", undefined]);
    return true;
  });
});

test("waiting for a result ends with the timeout, the signal or the end of the task", async () => {
  const task = await codeq.create("nobody", {});
  await timesOut(task, 50);
  const reason = new Error("enough");
  const controller = new AbortController();
  const waiting = task.result({ signal: controller.signal });
  setTimeout(() => { controller.abort(reason); }, 20);
  await assert.rejects(waiting, reason);
  const isCancelled = (error: unknown): boolean => error instanceof TaskError && error.state === "CANCELLED" && error.taskId === task.id;
  const ended = assert.rejects(task.result(), isCancelled);
  assert.equal(await task.cancel({ reason: "not needed" }), "CANCELLED");
  await ended;
  assert.equal(await task.cancel(), "CANCELLED", "cancelling twice is harmless");
});

test("other routes can be called", async () => {
  await codeq.create("depth", {});
  const depths = await codeq.request<{ ready: number }>("GET", "/v1/codeq/admin/queues/depth");
  assert.equal(depths.ready, 1);
});

test("an error says whether the request may have had an effect", async () => {
  const keys: unknown[] = [];
  const fake = await startFake((request, response, body) => {
    if (body !== "") keys.push((JSON.parse(body) as { idempotencyKey: unknown }).idempotencyKey);
    if (keys.length === 2) response.writeHead(400).end('{"code":"invalid_body","definite":true}');
    else request.socket.destroy();
  });
  const client = new Codeq({ endpoints: fake.url });
  await assert.rejects(client.create("a", {}), refusal("invalid_body", undefined, false), "the first attempt may have had an effect");
  assert.deepEqual([keys.length, new Set(keys).size], [2, 1], "the client repeats the request with the same idempotency key");
  keys.length = 0;
  await assert.rejects(client.request("POST", "/v1/codeq/tasks", {}), refusal("unavailable", undefined, false));
  assert.equal(keys.length, 1, "the client does not repeat a request that is not idempotent");
  const hasty = new Codeq({ endpoints: fake.url, retryMs: 0 });
  await assert.rejects(hasty.task("a"), refusal("unavailable"), "reading has no effect");
  await fake.stop();
  const begun = performance.now();
  const patient = new Codeq({ endpoints: fake.url });
  await assert.rejects(patient.result("a", { timeoutMs: 100 }), refusal("unavailable"));
  assertTimely(performance.now() - begun < 10_000, "the timeout also holds without a server");
  await assert.rejects(hasty.create("a", {}), refusal("unavailable"));
  await client.close();
  await assert.rejects(client.create("a", {}), refusal("unavailable"));
});

test("the client warns if it has to repeat a call for long", async () => {
  let calls = 0;
  const fake = await startFake((_, response) => {
    calls += 1;
    if (calls < 4) response.writeHead(503).end('{"code":"overloaded","definite":true,"retryAfterMs":700}');
    else response.end('{"id":"a"}');
  });
  const warned = new Promise<Error>((resolve) => process.once("warning", resolve));
  await using client = new Codeq({ endpoints: fake.url });
  await client.task("a");
  assert.match((await warned).message, /^a call failed and is repeated for \d+ s: overloaded$/);
  await fake.stop();
});

test("the client sends the current token and understands only codeq servers", async () => {
  const tokens: (string | undefined)[] = [];
  const fake = await startFake((request, response) => {
    if (request.url !== "/healthz") tokens.push(request.headers.authorization);
    else if (tokens.length > 0) return;
    response.writeHead(502).end("<html>Bad Gateway</html>");
  });
  // The second server answers only after the first has had its turn.
  const other = await startFake((_, response) => tokens.length > 0 && response.end('{"state":"READY"}'));
  let number = 0;
  const client = new Codeq({ endpoints: [fake.url, other.url], token: () => `t${(number += 1)}` });
  assert.equal((await client.create("token", {})).state, "READY");
  assert.deepEqual(tokens, ["Bearer t1"]);
  await client.close();
  await Promise.all([fake.stop(), other.stop()]);
});

/** The typed routes, against a real server. */
import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import type { IncomingHttpHeaders } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Codeq, type CodeqError, type Job, verifyWebhook, type Warning } from "../src/index.js";
import { startFake, startServer } from "./server.js";
import { until } from "./time.js";

const secret = "a secret that is long enough for the server";
const quiet = { onEvent: () => undefined };
const warnings: Warning[] = [];
let folder: string;
let server: Awaited<ReturnType<typeof startServer>>;
let codeq: Codeq;

before(async () => {
  folder = await mkdtemp(join(tmpdir(), "codeq-secret-"));
  await writeFile(join(folder, "secret"), secret);
  server = await startServer("--webhook-targets", "127.0.0.0/8", "--webhook-hmac-secret-file", join(folder, "secret"));
  codeq = new Codeq({ endpoints: server.url, onWarning: (warning) => warnings.push(warning) });
});
after(async () => {
  await codeq.close();
  await server.stop();
  await rm(folder, { recursive: true });
});

test("creations of one turn share a request, and each has its own outcome", async () => {
  await codeq.queues.setPolicy("turn", { maxAttempts: 3, priorityTiers: [0], deadLetterTopicRef: "dead" });
  const [plain, limited, refused, first, second] = await Promise.all([
    codeq.create("turn", 1),
    codeq.create("turn", 2, { maxAttempts: 25 }),
    codeq.create("no spaces", 3).catch((error: unknown) => error as CodeqError),
    codeq.create("turn", 4, { idempotencyKey: "same" }),
    codeq.create("turn", 4, { idempotencyKey: "same" }),
  ]);
  assert.deepEqual([plain.warnings, limited.warnings.map(({ field }) => field)], [[], ["maxAttempts"]]);
  assert.deepEqual(warnings.map(({ field }) => field), ["tasks[1].maxAttempts"]);
  assert.deepEqual("code" in refused && [refused.code, refused.field, refused.status], ["invalid_command", "command", 400]);
  assert.deepEqual([second.id, first.isReplayed, second.isReplayed], [first.id, false, true]);
});

test("a schedule creates tasks that know their time", async () => {
  const schedule = await codeq.schedules.set("report", "daily", { kind: 1 }, { cron: "0 6 * * *", timeZone: "Europe/Berlin", task: { priority: 3 } });
  assert.match(schedule.nextRuns[0]?.local ?? "", /T06:00:00/);
  assert.deepEqual([(await codeq.schedules.pause("report", "daily")).paused, (await codeq.schedules.resume("report", "daily")).paused], [true, false]);
  const task = await codeq.schedules.run("report", "daily");
  assert.deepEqual([task.payload, task.priority, task.scheduleId], [{ kind: 1 }, 3, "daily"]);
  await codeq.schedules.set("tick", "often", null, { intervalMs: 1_000 });
  const job = await new Promise<Job>((resolve) => codeq.worker({ tick: (_, given) => { resolve(given); } }));
  assert.deepEqual([job.scheduleId, job.scheduledFor instanceof Date], ["often", true]);
  const startAt = new Date("2100-01-01T00:00:00Z");
  const limited = await codeq.schedules.set("tick", "often", null, { cron: "@daily", overlap: "skip", startAt, endAt: startAt });
  assert.deepEqual([limited.overlap, limited.nextRuns.map(({ at }) => at)], ["skip", [startAt.toISOString()]]);
  await codeq.schedules.delete("tick", "often");
  assert.deepEqual((await Array.fromAsync(codeq.schedules.list())).map(({ name }) => name), ["daily"]);
  await assert.rejects(codeq.schedules.get("tick", "often"), { status: 404 });
});

test("the tasks of a batch get the results of their dependencies", async () => {
  const { promise: end, resolve: ended } = Promise.withResolvers();
  const handlers = {
    square: (n: number) => ({ square: n * n }),
    sum: (_: null, { dependsOn }: Job) => dependsOn.map(({ name, result }) => [name, result]),
    done: (_: null, { batchId }: Job) => { ended(batchId); },
  };
  await using typed = new Codeq<typeof handlers>({ endpoints: server.url });
  const options = { open: true, idempotencyKey: "squares", callbacks: { succeeded: { queue: "done", payload: null } } } as const;
  const { batchId } = await typed.batches.create([{ queue: "square", payload: 3, name: "a" }], options);
  assert.equal((await typed.batches.create([{ queue: "square", payload: 3, name: "a" }], options)).batchId, batchId);
  await typed.batches.add(batchId, [{ queue: "sum", payload: null, dependsOn: ["a"] }]);
  await typed.batches.seal(batchId);
  typed.worker(handlers);
  assert.equal(await end, batchId);
  const [, sum] = await Array.fromAsync(typed.batches.tasks(batchId));
  assert.deepEqual(await typed.result(sum?.taskId ?? ""), { value: [["a", { square: 9 }]] });
  assert.equal((await typed.batches.get(batchId)).counts.completed, 2);
  // @ts-expect-error The payload has the wrong type.
  const other = await typed.batches.create([{ queue: "square", payload: "3", delayMs: 60_000 }]);
  assert.equal((await typed.batches.cancel(other.batchId)).cancelled, true);
});

test("a queue can be paused, limited and purged", async () => {
  const { queues, operations } = codeq;
  assert.equal(await queues.policy("managed"), undefined);
  await queues.updatePolicy("managed", { maxAttempts: 7, limits: { maxInFlight: 2 } });
  await queues.updatePolicy("managed", { limits: null });
  const policy = await queues.policy("managed");
  assert.deepEqual([policy?.maxAttempts, policy?.limits], [7, undefined]);
  await queues.deletePolicy("managed");
  await codeq.createMany("managed", [1, 2, 3], (n) => ({ labels: { n: String(n) } }));
  assert.equal((await queues.pause("managed", { reason: "night", durationMs: 60_000 })).pauseReason, "night");
  assert.deepEqual((await Array.fromAsync(queues.list({ paused: true }))).map(({ command }) => command), ["managed"]);
  assert.equal((await queues.resume("managed")).paused, false);
  const cancelling = await codeq.cancelMany({ queue: "managed", labels: { n: "1" }, createdAfter: new Date(0) });
  assert.equal((await operations.wait(cancelling.operationId)).changed, 1);
  assert.equal((await operations.wait((await queues.purge("managed")).operationId)).changed, 2);
  assert.equal((await Array.fromAsync(operations.list({ kind: "queue.purge" }))).length, 1);
  await assert.rejects(codeq.cancelMany({ queue: "managed", ids: [] }), { field: "ids" });
});

test("an operation can be stopped and resumed", async () => {
  await codeq.createMany("slow", Array(50).fill(0));
  const { operationId } = await codeq.queues.purge("slow", { ratePerSecond: 1 });
  await codeq.operations.stop(operationId);
  assert.equal((await codeq.operations.wait(operationId)).state, "STOPPED");
  assert.equal((await codeq.operations.resume(operationId)).state, "RUNNING");
  await codeq.operations.stop(operationId);
});

test("lists have all pages, and a task can be edited", async () => {
  const [first] = await codeq.createMany("listed", [...Array(250).keys()]);
  assert.equal(new Set((await Array.fromAsync(codeq.list({ queue: "listed", state: ["READY"] }))).map(({ payload }) => payload)).size, 250);
  const edited = await codeq.edit(first!.id, { payload: "new", priority: 4, delayMs: 60_000 });
  assert.deepEqual([edited.payload, edited.priority, edited.state], ["new", 4, "DELAYED"]);
  assert.deepEqual((await Array.fromAsync(codeq.history(edited.id))).map(({ type }) => type), ["created", "edited"]);
});

test("only the first page of a list waits for earlier changes", async (t) => {
  const asked: (string | null)[] = [];
  const fake = await startFake(({ url = "" }, response) => {
    const query = new URLSearchParams(url.split("?")[1]);
    asked.push(query.get("consistency"));
    response.end(JSON.stringify({ tasks: [], nextCursor: query.has("cursor") ? undefined : "next" }));
  });
  t.after(fake.stop);
  await using client = new Codeq({ endpoints: fake.url });
  await Array.fromAsync(client.list());
  await Array.fromAsync(client.deadLetters.list());
  assert.deepEqual(asked, ["linearizable", null, "linearizable", null]);
});

test("an operation refuses a condition without a value, and a list ignores it", async () => {
  const { deadLetters, queues } = codeq;
  const code = "invalid_filter";
  for (const lost of [{ ids: undefined }, { queue: undefined }, { labels: {} }, { labels: undefined }, { payloadFields: undefined }]) {
    const filter = { errorContains: "lost condition", ...lost };
    assert.deepEqual(await Array.fromAsync(deadLetters.list(filter)), []);
    await assert.rejects(deadLetters.purge(filter), { code });
    await assert.rejects(deadLetters.redrive(filter), { code });
    await assert.rejects(codeq.retryMany(filter), { code });
    await assert.rejects(codeq.cancelMany(filter), { code });
    await assert.rejects(queues.purge("lost", { filter }), { code });
  }
  await assert.rejects(queues.purge("lost", { filter: undefined }), { code: "invalid_field", field: "filter" });
  await assert.rejects(queues.purge("lost", { states: undefined }), { code: "invalid_field", field: "states" });
  await assert.rejects(deadLetters.purge({}, { all: false }), { code: "confirmation_required", field: "all" });
  await codeq.operations.wait((await deadLetters.purge({}, { all: true })).operationId);
});

test("dead letters can be listed, redriven and purged", async () => {
  const { deadLetters, operations } = codeq;
  const worker = codeq.worker({ dying: () => { throw new Error("no paper"); } }, quiet);
  const tasks = await codeq.createMany("dying", [1, 2, 3], { maxAttempts: 1 });
  for (const task of tasks) await assert.rejects(task.result());
  await worker.stop();
  const filter = { queue: "dying" };
  assert.deepEqual((await Array.fromAsync(deadLetters.list(filter))).map(({ payload }) => payload).sort(), [1, 2, 3]);
  assert.deepEqual((await deadLetters.groups(filter)).groups.map(({ error, count }) => [error, count]), [["no paper", 3]]);
  assert.equal((await codeq.redrive(tasks[0]!.id, { payload: 9 })).payload, 9);
  assert.equal((await operations.wait((await deadLetters.redrive({ ids: [tasks[1]!.id] })).operationId)).changed, 1);
  assert.equal((await operations.wait((await deadLetters.purge(filter)).operationId)).changed, 1);
});

test("a result has files, and reaches a webhook with a signature", async () => {
  const { promise: call, resolve: called } = Promise.withResolvers<{ headers: IncomingHttpHeaders; body: string }>();
  const receiver = await startFake(({ headers }, response, body) => {
    called({ headers, body });
    response.writeHead(410).end();
  });
  const content = Buffer.from([0, 255, 128]);
  codeq.worker({ files: (_, job) => { job.attach({ name: "out/a.bin", content }); } });
  const task = await codeq.create("files", null, { webhook: receiver.url });
  const { headers, body } = await call;
  assert.equal(verifyWebhook(body, { secret, headers }).taskId, task.id);
  assert.equal(verifyWebhook(body, { secret, headers: new Headers(headers as Record<string, string>) }).state, "COMPLETED");
  assert.throws(() => verifyWebhook(`${body} `, { secret, headers }), { code: "invalid_signature" });
  assert.throws(() => verifyWebhook(body, { secret, headers, toleranceMs: 0 }), /differs from this clock/);
  assert.deepEqual((await codeq.artifacts.list(task.id)).map(({ name, size }) => [name, size]), [["out/a.bin", 3]]);
  assert.deepEqual(await codeq.artifacts.download(task.id, "out/a.bin"), content);
  await until("the delivery has failed", async () => (await Array.fromAsync(codeq.webhooks.list({ queue: "files", state: "FAILED" }))).length);
  assert.equal(await codeq.webhooks.redeliverMany({ queue: "files", finishedBefore: new Date(1000) }), 0);
  assert.equal(await codeq.webhooks.redeliverMany({ queue: "files", urlPrefix: receiver.url }), 1);
  assert.equal((await codeq.webhooks.redeliver(task.id)).taskId, task.id);

  const other = await startFake(({ url = "" }, response) => response.writeHead(307, { location: server.url + url }).end());
  await using redirected = new Codeq({ endpoints: other.url });
  assert.deepEqual(await redirected.artifacts.download(task.id, "out/a.bin"), content);
  await Promise.all([receiver.stop(), other.stop()]);
});

test("a queue is deleted once it is empty", async () => {
  const task = await codeq.create("drafts", 1);
  await assert.rejects(codeq.queues.delete("drafts"), { code: "queue_not_empty" });
  await task.cancel();
  await codeq.queues.delete("drafts");
  assert.deepEqual(await Array.fromAsync(codeq.queues.list({ prefix: "drafts" })), []);
});

test("a quota limits the tasks of a tenant", async () => {
  const own = await startServer();
  await using client = new Codeq({ endpoints: own.url, retryMs: 0 });
  try {
    const { id } = await client.create("limited", 1);
    const { tenantId } = await client.request<{ tenantId: string }>("GET", `/v1/codeq/tasks/${id}`);
    assert.deepEqual(await client.quotas.set("*", { maxTasks: 1 }), { maxTasks: 1 });
    const usage = await client.quotas.get(tenantId);
    assert.deepEqual([usage.tasks, usage.maxTasks, usage.own, usage.shards.length], [1, 1, {}, 1]);
    await assert.rejects(client.create("limited", 2), { code: "quota_exceeded" });
    await assert.rejects(client.quotas.set("*", { maxTasks: NaN }), { field: "maxTasks" });
    await client.quotas.set("*", {});
    await client.create("limited", 2);
  } finally {
    await own.stop();
  }
});

test("events arrive as they happen", async () => {
  const events = codeq.events({ queue: "watched", type: "task.created" });
  const first = events.next();
  // The stream has only the events after its start.
  let event;
  while (!(event = await Promise.race([first, sleep(50)]))) await codeq.create("watched", 1);
  assert.equal(event.value?.type, "task.created");
  await events.return();
  await assert.rejects(Array.fromAsync(codeq.events({ type: "no such type" })), { status: 400 });
});

test("a stream continues after its last event", async () => {
  const fake = await startFake(({ url = "" }, response) => {
    const id = Number(/after=(\d)/.exec(url)?.[1] ?? 0) + 1;
    response.writeHead(200, { "content-type": "text/event-stream" }).end(`: hello\n\nid: ${id}\nevent: gap\ndata: {}\n\nid: 9\nevent: cut`);
  });
  await using client = new Codeq({ endpoints: fake.url });
  const over = new AbortController();
  const ids = [];
  for await (const { id } of client.events({ signal: over.signal })) if (ids.push(id) === 3) over.abort();
  assert.deepEqual(ids, ["1", "2", "3"]);
  await fake.stop();
});

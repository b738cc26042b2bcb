/** The fixture with the real program, and how the test mode differs from it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type BatchResult, Codeq, CodeqError, type CreateOptions, type Job, PermanentError, requireResult, RetryError } from "../src/index.js";
import { TestCodeq, TestServer } from "../src/testing.js";

let server: TestServer;
before(async () => { server = await TestServer.start(); });
after(() => server.close());

test("a test advances the clock of the server", async () => {
  const { id } = await server.client.create("later", 1, { delayMs: 7_200_000 });
  for (const state of ["DELAYED", "READY"]) {
    await server.advance(3_600_000);
    assert.equal((await server.client.task(id)).state, state);
  }
  await assert.rejects(server.advance(-1), { field: "ms" });
});

test("advancing waits for handlers, so a backoff passes and no task runs twice", async () => {
  const attempts: number[] = [];
  const slow = async (_: unknown, { attempt }: Job): Promise<void> => {
    attempts.push(attempt);
    await sleep(300);
    if (attempts.length < 3) throw new Error("busy");
  };
  const worker = server.client.worker({ slow }, { onEvent: () => undefined });
  const { id } = await server.client.create("slow", 1, { backoff: { policy: "fixed", baseMs: 3_600_000 } });
  for (let round = 0; round < 3; round += 1) await server.advance(3_601_000, { waitMs: Infinity });
  assert.deepEqual([(await server.client.task(id)).state, attempts], ["COMPLETED", [1, 2, 3]]);
  assert.equal((await server.client.queues.get("slow")).expiredTotal, 0);
  await worker.stop();
});

test("advancing does not wait for tasks that a policy holds back", async () => {
  await server.client.queues.updatePolicy("limited", { limits: { claimIntervalSeconds: 3_600, claimBurst: 1 } });
  const worker = server.client.worker({ limited: () => undefined });
  await server.client.createMany("limited", [1, 2]);
  await server.advance(0, { waitMs: Infinity });
  const { completedTotal, ready } = await server.client.queues.get("limited");
  assert.deepEqual([completedTotal, ready], [1, 1]);
  await worker.stop();
});

test("advancing warns if it ends the lease of a blocked handler", async () => {
  const handler = new EventTarget();
  const blocked = (): unknown => handler.dispatchEvent(new Event("started")) && once(handler, "released");
  const worker = server.client.worker({ blocked }, { onEvent: () => undefined });
  const [{ id }] = await Promise.all([server.client.create("blocked", 1, { maxAttempts: 1 }), once(handler, "started")]);
  const [[warning]] = await Promise.all([once(process, "warning") as Promise<Error[]>, server.advance(3_600_000, { waitMs: 50 })]);
  const { state } = await server.client.task(id);
  handler.dispatchEvent(new Event("released"));
  await worker.stop();
  assert.match(String(warning), /workers of blocked are busy/);
  assert.equal(state, "DEAD");
});

test("a program that is missing or refuses to start is an error", async () => {
  await assert.rejects(TestServer.start({ program: "./missing" }), /CODEQ_PROGRAM.*ENOENT/);
  await assert.rejects(TestServer.start({ flags: ["--colour"] }), /0\.7 or later.*--colour/s);
});

type Case = (codeq: Codeq, queue: string) => Promise<unknown>;

/** Creates tasks, and returns the places of those that one claim gets. */
const claimed = (...options: CreateOptions[]): Case => async (codeq, queue) => {
  for (const [place, each] of options.entries()) await codeq.create(queue, place, each);
  const claim = { commands: [queue], count: 10, leaseSeconds: 600 };
  const answer = await codeq.request<{ tasks: { payload: number }[] }>("POST", "/v1/codeq/tasks/claim/batch", claim);
  return answer.tasks.map(({ payload }) => payload);
};

const repeated = (options: CreateOptions): Case => async (codeq, queue) => {
  await codeq.create(queue, 1, { idempotencyKey: queue });
  return (await codeq.create(queue, 1, { idempotencyKey: queue, ...options })).isReplayed;
};

const retried: Case = async (codeq, queue) => {
  const { id } = await codeq.create(queue, 1);
  const fail = (): never => {
    void worker.stop();
    throw new RetryError("busy", { delayMs: 3_600_000 });
  };
  const worker = codeq.worker({ [queue]: fail }, { concurrency: 1, blockedMs: 0, onEvent: () => undefined });
  await worker.finished;
  return (await codeq.task(id)).state;
};

const scheduled: Case = async ({ schedules }, queue) => {
  await schedules.set(queue, "a", 1, { cron: "0 6 * * *" });
  await schedules.declare(queue, []);
  return (await Array.fromAsync(schedules.list(queue))).length;
};

/** Creates two further tasks while the first one runs, and returns the starts and ends of all handlers. */
const changed = (idempotencyMode: "replace" | "debounce"): Case => async (codeq, queue) => {
  const seen: string[] = [];
  const change = (version: number) => codeq.create(queue, version, { idempotencyKey: "document", idempotencyMode });
  let last: { result(): Promise<unknown> } | undefined;
  const index = async (version: number): Promise<void> => {
    seen.push(`start ${version}`);
    if (version === 1) for (const next of [2, 3]) last = await change(next);
    await sleep(100);
    seen.push(`end ${version}`);
  };
  const worker = codeq.worker({ [queue]: index });
  await (await change(1)).result();
  await last?.result();
  await worker.stop();
  assert.deepEqual(seen, ["start 1", "end 1", ...(idempotencyMode === "debounce" ? ["start 3", "end 3"] : [])]);
  return seen;
};

const fannedIn: Case = async (codeq, queue) => {
  const [plan, part] = [`${queue}.plan`, `${queue}.part`];
  const rows = new Promise<unknown[]>((resolve, reject) => {
    const handlers = {
      [plan]: (_: unknown, job: Job) => job.addTasks([10, 0].map((payload) => ({ queue: part, payload }))),
      [part]: (amount: number) => (amount > 0 ? { amount } : Promise.reject(new PermanentError("no amount"))),
      [queue]: (_: unknown, job: Job) => Array.fromAsync(job.batchResults({ queue: part })).then(resolve, reject),
    };
    codeq.worker(handlers, { onEvent: () => undefined });
  }) as Promise<BatchResult[]>;
  await codeq.batches.create([{ queue: plan, payload: null }, { queue, payload: null, dependsOnAll: true, ifFailed: "run" }]);
  const [good, bad, ...others] = await rows;
  assert.deepEqual([requireResult(good!), bad?.result, others], [{ amount: 10 }, undefined, []]);
  assert.throws(() => requireResult(bad!), { code: "result_not_found", message: /queue fan-in\.part.*FAILED \(no amount\)/ });
  return [bad?.command, bad?.parent];
};

const cancelled: Case = async (codeq, queue) => {
  const report = async (_: unknown, job: Job): Promise<unknown> => {
    await job.progress(1);
    const before = job.interruption;
    await codeq.cancel(job.id);
    await job.progress(2);
    return [before, job.interruption];
  };
  const worker = codeq.worker({ [queue]: report }, { leaseMs: 3_600_000 });
  const seen = await (await codeq.create(queue, 1)).result();
  await worker.stop();
  assert.deepEqual(seen, { value: [null, "cancelled"] });
  return seen;
};

/** The third member is the field of the warning, if the test mode differs. */
const CASES: [string, Case, string?][] = [
  ["priority", claimed({ priority: 0 }, { priority: 9, labels: { a: "b" }, maxAttempts: 1 })],
  ["same-key", repeated({})],
  ["other-payload", claimed({ idempotencyKey: "a" }, { idempotencyKey: "a" })],
  ["debounce", changed("debounce")],
  ["fan-in", fannedIn],
  ["progress", cancelled],
  ["other-priority", repeated({ priority: 9 }), "idempotencyKey"],
  ["ordering", claimed({ orderingKey: "a" }, { orderingKey: "a" }), "orderingKey"],
  ["fairness", claimed(...["a", "a", "a", "b"].map((fairnessKey) => ({ fairnessKey }))), "fairnessKey"],
  ["delay", claimed({ delayMs: 3_600_000 }, {}), "delayMs"],
  ["retry-delay", retried, "delayMs"],
  ["large", async (codeq, queue) => (await codeq.create(queue, "x".repeat(2 << 20))).state, "payload"],
  ["schedule", scheduled, "schedules"],
];

for (const [name, run, field] of CASES) {
  test(`the test mode ${field ? "warns once" : "agrees with the server"}: ${name}`, async () => {
    const warned: string[] = [];
    await using memory = new TestCodeq({ onWarning: (warning) => warned.push(warning.field) });
    const play = (codeq: Codeq): unknown => run(codeq, name).catch((error: unknown) => {
      if (error instanceof assert.AssertionError) throw error;
      return CodeqError.from(error).code;
    });
    const [imitated, real] = [await play(memory), await play(server.client)];
    assert.notEqual(real, "unavailable");
    assert.deepEqual(warned, field ? [field] : []);
    if (field) assert.notDeepEqual(imitated, real);
    else assert.deepEqual(imitated, real);
  });
}

test("the test mode warns like the server if replace discards a payload", async () => {
  const warned: string[] = [];
  const onWarning = ({ field }: { field: string }): number => warned.push(field);
  await using memory = new TestCodeq({ onWarning });
  await using real = new Codeq({ endpoints: server.url, token: "", onWarning });
  for (const codeq of [memory, real]) {
    await changed("replace")(codeq, "replace");
    assert.deepEqual(warned.splice(0), ["payload", "payload"]);
  }
});

/** Options, each with the field that the server refuses. */
const OPTIONS: [object, string?][] = [
  [{ labels: { customer: 7 } }, "labels"],
  [{ labels: { "a b": "c" } }, "labels"],
  [{ labels: { a: "" } }, "labels"],
  [{ labels: Object.fromEntries(Array.from({ length: 17 }, (_, number) => [number, "a"])) }, "labels"],
  [{ labels: { "a/b": "ü".repeat(64) }, orderingKey: null }],
  [{ fairnessKey: 42 }, "fairnessKey"],
  [{ fairnessKey: "ü".repeat(65) }, "fairnessKey"],
  [{ orderingKey: "a\n" }, "orderingKey"],
  [{ priority: 1.5 }, "priority"],
  [{ attemptTimeoutMs: 31 * 86_400_000 }, "attemptTimeoutSeconds"],
  [{ expiresInMs: 5_000, delayMs: 10_000 }, "expiresInSeconds"],
  [{ expiresAt: new Date(0) }, "expiresAt"],
  [{ expiresInMs: 5_000 }],
  [{ webhook: "example.org" }, "webhook"],
  [{ backoff: { baseMs: 5_000, maxMs: 1_000 } }, "retry.maxSeconds"],
  [{ backoff: { policy: "slow" } }, "retry.policy"],
  [{ backoff: { baseMs: 0, maxMs: 1_000 } }],
];
const KEYS: [object, string][] = [
  [{ idempotencyKey: "k".repeat(257) }, "idempotencyKey"],
  [{ idempotencyKey: "k", idempotencyMode: "unique" }, "idempotencyMode"],
  [{ idempotencyKey: "k", idempotencyMode: "debounce", orderingKey: "other" }, "orderingKey"],
];

test("the test mode refuses like the server, and names the field", async () => {
  await using memory = new TestCodeq({ onWarning: () => undefined });
  const queue = "refusals";
  const compare = async (call: (codeq: Codeq) => Promise<unknown>, expected: string | undefined): Promise<void> => {
    const refusal = (codeq: Codeq) => call(codeq).then(() => undefined, (error: unknown) => CodeqError.from(error));
    const [imitated, real] = [await refusal(memory), await refusal(server.client)];
    assert.deepEqual([imitated?.code, imitated?.field], [real?.code, real?.field]);
    assert.equal(real?.field?.replace(/^(tasks\[1\]|task|callbacks\.ended)\./, ""), expected);
  };
  for (const [options, field] of [...OPTIONS, ...KEYS]) await compare((codeq) => codeq.create(queue, 1, options), field);
  for (const [options, field] of OPTIONS) {
    await compare(({ batches }) => batches.create([{ queue, payload: 1 }, { queue, payload: 1, ...options }]), field);
  }
  const labels = { a: "" };
  const callbacks = { ended: { queue, payload: 1, labels } };
  await compare(({ batches }) => batches.create([{ queue, payload: 1 }], { labels }), "labels");
  await compare(({ batches }) => batches.create([{ queue, payload: 1 }], { callbacks }), "labels");
  await compare(({ schedules }) => schedules.set(queue, "a", 1, { cron: "0 6 * * *", task: { labels } }), "labels");
});

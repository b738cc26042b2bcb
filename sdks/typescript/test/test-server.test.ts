/** The fixture with the real program, and how the test mode differs from it. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { type Codeq, CodeqError, type CreateOptions, RetryError } from "../src/index.js";
import { TestCodeq, TestServer } from "../src/testing.js";
import { all } from "./server.js";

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

test("a program that is missing or refuses to start is an error", async () => {
  await assert.rejects(TestServer.start({ program: "./missing" }), /CODEQ_PROGRAM.*ENOENT/);
  await assert.rejects(TestServer.start({ flags: ["--colour"] }), /0\.5\.0 or later.*--colour/s);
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
  return (await all(schedules.list(queue))).length;
};

/** The third member is the field of the warning, if the test mode differs. */
const CASES: [string, Case, string?][] = [
  ["priority", claimed({ priority: 0 }, { priority: 9, labels: { a: "b" }, maxAttempts: 1 })],
  ["same-key", repeated({})],
  ["other-payload", claimed({ idempotencyKey: "a" }, { idempotencyKey: "a" })],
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
    const play = (codeq: Codeq): unknown => run(codeq, name).catch((error: unknown) => CodeqError.from(error).code);
    const [imitated, real] = [await play(memory), await play(server.client)];
    assert.notEqual(real, "unavailable");
    assert.deepEqual(warned, field ? [field] : []);
    if (field) assert.notDeepEqual(imitated, real);
    else assert.deepEqual(imitated, real);
  });
}

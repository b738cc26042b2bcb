/**
 * After the loss of a leader, the client continues without a pause. The answers name a pause of an hour, so a client
 * that pauses gives up or stands still.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";

import { Codeq } from "../src/index.js";
import { isLoss, itemPauseMs, pauseAfterLossMs } from "../src/repeat.js";
import { answerEmpty, startFake } from "./server.js";
import { LONGEST_MS } from "./time.js";

const HOUR_MS = 3_600_000;
const UNKNOWN = { status: 504, code: "outcome_unknown", definite: false, retryAfterMs: HOUR_MS };
const OVERLOADED = { status: 503, code: "overloaded", definite: true, retryAfterMs: HOUR_MS };
const LIMIT = { timeout: LONGEST_MS };

type Reply = { status?: number } & Record<string, unknown>;

/** Starts servers that share `reply`, and returns their URLs. A claim without a reply gets no tasks. */
async function serve(t: TestContext, count: number, reply: (url: string, body: string, place: number) => Reply | undefined): Promise<string[]> {
  const start = (_: unknown, place: number): ReturnType<typeof startFake> =>
    startFake(({ url = "" }, response, body) => {
      // On a slow machine, the probe of a later server would overtake on a kept connection.
      response.setHeader("connection", "close");
      const value = url === "/healthz" ? {} : reply(url, body, place);
      if (value) response.writeHead(value.status ?? 200).end(JSON.stringify(value));
      else answerEmpty(response);
    });
  const fakes = await Promise.all(Array.from({ length: count }, start));
  for (const fake of fakes) t.after(fake.stop);
  return fakes.map(({ url }) => url);
}

test("only failed connections and unknown outcomes are repeated at once, and only at first", () => {
  assert(isLoss({ kind: "lost", why: "reset" }) && isLoss({ kind: "not-sent", why: "refused" }));
  assert(!isLoss({ kind: "not-sent", why: "429", isBusy: true }) && !isLoss({ kind: "refused", problem: OVERLOADED }));
  assert.deepEqual([3, 4].map((losses) => pauseAfterLossMs(losses, 3) >= 25), [false, true]);
  assert.deepEqual([itemPauseMs(UNKNOWN, 1), itemPauseMs(UNKNOWN, 2), itemPauseMs(OVERLOADED, 1)], [0, HOUR_MS, HOUR_MS]);
});

for (const [count, problem, retryMs, expected] of [
  [1, UNKNOWN, 60_000, [0, 0]],
  [3, UNKNOWN, 60_000, [0, 1, 2, 0]],
  [3, UNKNOWN, 0, [0, 1, 2]],
  [1, OVERLOADED, 60_000, [0]],
] as const) {
  test(`${expected.length} attempts at ${count} servers precede the first pause after ${problem.code}`, LIMIT, async (t) => {
    const asked: number[] = [];
    const endpoints = await serve(t, count, (_url, _body, place) => {
      asked.push(place);
      return problem;
    });
    await using codeq = new Codeq({ endpoints, retryMs });
    await assert.rejects(codeq.create("a", {}), { code: problem.code });
    assert.deepEqual(asked, expected);
  });
}

test("a task of a batch with an unknown outcome is sent again at once, one time", LIMIT, async (t) => {
  let requests = 0;
  const endpoints = await serve(t, 1, () => {
    requests += 1;
    return { results: [UNKNOWN, UNKNOWN] };
  });
  await using codeq = new Codeq({ endpoints });
  await assert.rejects(codeq.createMany("a", [1, 2]));
  assert.equal(requests, 2);
});

test("a worker repeats claims, extensions and results with an unknown outcome at once", LIMIT, async (t) => {
  const tasks = ["first", "second"].map((id) => ({ id, command: "a", leaseToken: id, leaseMs: 18_000 }));
  const claimed: number[] = [];
  const reported = new Set<string>();
  let hasLostExtension = false;
  const { promise: extended, resolve: extend } = Promise.withResolvers<string[]>();
  const endpoints = await serve(t, 3, (url, body, place) => {
    if (url.includes("/claim")) {
      if (claimed.length === 4) return undefined;
      return claimed.push(place) < 4 ? UNKNOWN : { tasks };
    }
    const { heartbeats, results = [] } = JSON.parse(body) as Record<string, { taskId: string }[] | undefined>;
    const ids = (heartbeats ?? results).map(({ taskId }) => taskId);
    if (!heartbeats) {
      const items = ids.map((id) => (reported.has(id) ? { result: { status: "COMPLETED" } } : UNKNOWN));
      for (const id of ids) reported.add(id);
      return { results: items };
    }
    // The next check of the leases would ask for both again.
    if (hasLostExtension) extend(ids);
    else if (ids.length === 2) {
      hasLostExtension = true;
      return { results: [UNKNOWN, OVERLOADED] };
    }
    return { results: ids.map(() => OVERLOADED) };
  });
  await using codeq = new Codeq({ endpoints });
  const worker = codeq.worker({ a: () => extended }, { concurrency: 2 });
  assert.deepEqual(await extended, ["first"]);
  assert.deepEqual(claimed, [0, 1, 2, 0]);
  assert.equal((await worker.stop()).completed, 2);
});

test("a stream that was cut continues at the next server without a pause", LIMIT, async (t) => {
  let connections = 0;
  const fake = await startFake(({ url }, response) => {
    if (url !== "/healthz") connections += 1;
    response.writeHead(200, { "content-type": "text/event-stream" }).end(connections < 3 ? "" : "event: gap\ndata: {}\n\n");
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: [fake.url, fake.url] });
  // Each pause draws a random number.
  const random = t.mock.method(Math, "random");
  for await (const event of codeq.events()) {
    assert.deepEqual([event.type, random.mock.callCount()], ["gap", 0]);
    break;
  }
});

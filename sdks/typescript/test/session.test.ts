import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";

import type { Endpoint, Exchange } from "../src/endpoint.js";
import { Codeq, CreateManyError } from "../src/index.js";
import { MemoryServer } from "../src/memory.js";
import { MemoryWarnings } from "../src/memory-warnings.js";
import { Sessions } from "../src/session.js";
import { TestCodeq } from "../src/testing.js";
import { startFake } from "./server.js";

interface Sent {
  idempotencyKey: string;
  payload: unknown;
}

/** Returns the counts in the sequence and the floor of a key. */
const numbers = (key: string): string =>
  key.split(":").slice(2).map((text) => Math.floor(Number(text) / 2 ** 32)).join(":");
const session = (key = ""): string | undefined => key.split(":")[1];

/** Starts a server that records the keys. It loses its answer to the payload `lost`, and defers `busy` once. */
async function startRecorder(): Promise<{ url: string; stop: () => Promise<void>; keys: string[] }> {
  const keys: string[] = [];
  const fake = await startFake((request, response, text) => {
    const body = JSON.parse(text) as Sent & { tasks?: Sent[] };
    const tasks = body.tasks ?? [body];
    const results = tasks.map(({ idempotencyKey, payload }) => {
      const isDeferred = payload === "busy" && !keys.includes(idempotencyKey);
      keys.push(idempotencyKey);
      return isDeferred ? { status: 503, code: "overloaded", definite: true } : { task: { id: idempotencyKey } };
    });
    if (tasks.some(({ payload }) => payload === "lost")) request.socket.destroy();
    else if (body.payload === "bad") response.writeHead(400).end('{"code":"invalid_body","definite":true}');
    else response.end(JSON.stringify(body.tasks ? { results } : results[0]?.task));
  });
  // An earlier server can have had the same port, and so the same session.
  return { ...fake, url: `${fake.url}/${randomUUID()}`, keys };
}

test("the floor is the lowest sequence that is not settled", () => {
  const sessions = new Sessions();
  const [first, second] = [sessions.key(), sessions.key()];
  assert.match(first.text, /^codeq-session:[0-9a-f]{32}:\d{10}:4294967296$/);
  assert.equal(numbers(first.text), "1:1");
  assert(Math.abs(parseInt(first.session.id.slice(0, 12), 16) - Date.now()) < 60_000);
  sessions.end(second, true);
  assert.equal(numbers(sessions.key().text), "3:1");
  sessions.end(first, true);
  assert.equal(numbers(sessions.key().text), "4:3");
});

test("a definite answer settles a key, and an unknown outcome starts a new session", async () => {
  const { url, stop, keys } = await startRecorder();
  await using codeq = new Codeq({ endpoints: url, retryMs: 0 });
  await codeq.create("a", 1);
  await assert.rejects(codeq.create("b", "bad"), { definite: true });
  await assert.rejects(codeq.create("a", "lost"), { definite: false });
  await codeq.create("a", 1);
  assert.deepEqual(keys.map(numbers), ["1:1", "2:2", "3:3", "1:1"]);
  assert.equal(session(keys[0]), session(keys[2]));
  assert.notEqual(session(keys[0]), session(keys[3]));
  await codeq.create("a", 1, { idempotencyKey: "own" });
  await codeq.create("a", 1, { idempotencyMode: "untilEnded" });
  assert.match(keys.slice(4).join(), /^own,[0-9a-f-]{36}$/);
  await stop();
});

test("createMany makes its keys request by request, and repeats a task with its key", async () => {
  const { url, stop, keys } = await startRecorder();
  await using codeq = new Codeq({ endpoints: url });
  await codeq.createMany("a", Array.from({ length: 102 }, (_, place) => (place === 4 ? "busy" : place)));
  assert.deepEqual(keys.slice(99).map(numbers), ["100:1", "5:1", "101:101", "102:101"]);
  await stop();
});

test("createMany sends no more tasks after a request has failed", async () => {
  const { url, stop, keys } = await startRecorder();
  await using codeq = new Codeq({ endpoints: url, retryMs: 0 });
  await assert.rejects(codeq.createMany("a", Array.from({ length: 101 }, () => "lost")), (error) => {
    assert(error instanceof CreateManyError);
    assert.deepEqual(error.failures.slice(99).map((failure) => failure?.definite), [false, true]);
    return true;
  });
  await codeq.create("a", 1);
  assert.deepEqual(keys.slice(99).map(numbers), ["100:1", "1:1"]);
  await stop();
});

test("the test mode repeats a sequence until the floor has passed it", async () => {
  await using codeq = new TestCodeq();
  const key = (text: string): { idempotencyKey: string } => ({ idempotencyKey: `codeq-session:${"0".repeat(32)}:${text}` });
  const first = await codeq.create("a", 1, key("1:1"));
  assert.equal((await codeq.create("a", 1, key("1:1"))).id, first.id);
  await codeq.create("a", 2, key("2:2"));
  await assert.rejects(codeq.create("a", 1, key("1:1")), { code: "sequence_settled" });
  assert.equal(codeq.tasks().length, 2);
});

const DEBOUNCED = { idempotencyKey: "document", idempotencyMode: "debounce" } as const;

/** Returns a server in memory, and an endpoint with its own session that records the requests for that server. */
function recordedMemory(): { server: MemoryServer; endpoint: Endpoint; sent: Exchange[] } {
  const server = new MemoryServer(new MemoryWarnings(({ detail }) => assert.fail(detail)));
  const sent: Exchange[] = [];
  const exchange: Endpoint["exchange"] = (request) => {
    sent.push(request);
    return server.exchange(request);
  };
  return { server, sent, endpoint: { url: `memory:${randomUUID()}`, exchange, close: () => undefined } };
}

const sessionKeyOf = ({ body }: Exchange): string => /"sessionKey":"([^"]+)"/.exec(body!)?.[1] ?? "";

test("a late copy of a debounced creation changes nothing", async () => {
  const { server, endpoint, sent } = recordedMemory();
  await using codeq = new Codeq({}, [endpoint]);
  await using other = new Codeq({}, [server]);
  const first = await codeq.create("a", 1, DEBOUNCED);
  // This change of another producer leaves the floor of the session where it is.
  await other.create("a", 2, DEBOUNCED);
  const repeat = await server.exchange(sent[0]!);
  assert(repeat.isReplayed && repeat.body.includes(first.id));
  await codeq.createMany("a", [3], DEBOUNCED);
  assert((await server.exchange(sent[0]!)).body.includes("sequence_settled"));
  assert.deepEqual(server.list().map(({ state }) => state), ["CANCELLED", "CANCELLED", "READY"]);
  await codeq.create("b", 4, { ...DEBOUNCED, idempotencyMode: "replace" });
  assert.deepEqual(sent.map(sessionKeyOf).map(numbers), ["1:1", "2:2", ""]);
});

test("a debounced creation leaves the session of a copy", async () => {
  const { server, endpoint, sent } = recordedMemory();
  await using codeq = new Codeq({}, [endpoint]);
  await using copy = new Codeq({}, [server]);
  await codeq.create("a", 1, DEBOUNCED);
  await copy.create("b", 1, { idempotencyKey: `codeq-session:${session(sessionKeyOf(sent[0]!))!}:${9 * 2 ** 32}:${9 * 2 ** 32}` });
  await codeq.create("a", 2, DEBOUNCED);
  assert.deepEqual(sent.map(sessionKeyOf).map(numbers), ["1:1", "2:2", "1:1"]);
  assert.deepEqual(server.list("a").map(({ state }) => state), ["CANCELLED", "READY"]);
});

test("the clients of a process share a session, whose sequences have a random part", async (t) => {
  const { url, stop, keys } = await startRecorder();
  t.after(stop);
  for (const payload of [1, 2]) {
    await using codeq = new Codeq({ endpoints: url });
    await codeq.create("a", payload);
  }
  assert.deepEqual(keys.map(numbers), ["1:1", "2:2"]);
  assert.equal(new Set(keys.map((key) => Number(key.split(":")[2]) % 2 ** 32)).size, 2);
});

for (const code of ["sequence_settled", "idempotency_conflict"]) {
  test(`after ${code}, a task gets the key of a new session unless it may exist`, async (t) => {
    let copied: string | undefined;
    let losses = 0;
    const fake = await startFake((request, response, text) => {
      const body = JSON.parse(text) as Sent & { tasks?: Sent[] };
      const results = (body.tasks ?? [body]).map(({ idempotencyKey, payload }) => {
        copied ??= session(idempotencyKey);
        return session(idempotencyKey) === copied ? { status: 409, code, definite: true } : { task: { payload } };
      });
      if ((losses -= 1) >= 0) request.socket.destroy();
      else if (body.tasks) response.end(JSON.stringify({ results }));
      else response.writeHead(results[0]!.status ?? 200).end(JSON.stringify(results[0]!.task ?? results[0]));
    });
    t.after(fake.stop);
    await using codeq = new Codeq({ endpoints: fake.url });
    for (const create of [
      async () => [await codeq.create("a", 1), await codeq.create("a", 2)],
      () => Promise.all([codeq.create("a", 1), codeq.create("a", 2)]),
      () => codeq.createMany("a", [1, 2]),
    ]) {
      assert.deepEqual((await create()).map(({ payload }) => payload), [1, 2]);
      copied = undefined;
    }
    losses = 1;
    await assert.rejects(codeq.create("a", 1), { code: "unavailable", definite: false });
  });
}

/** The rules for nodes in docs/internals/clients.md. */
import assert from "node:assert/strict";
import dns from "node:dns";
import type { Socket } from "node:net";
import { test } from "node:test";

import { Codeq } from "../src/index.js";
import { startFake } from "./server.js";
import { assertTimely, LONGEST_MS, until } from "./time.js";

const LIMIT = { timeout: LONGEST_MS };
const PATIENT = { timeoutMs: Infinity, retryMs: Infinity };

test("a hung node gets only a probe without the token, and the next client begins elsewhere", LIMIT, async (t) => {
  const asked: string[] = [];
  const endpoints: string[] = [];
  for (const name of ["hung", "up"]) {
    const fake = await startFake(({ url = "", headers }, response) => {
      asked.push(`${name} ${url} ${headers.authorization ?? "-"}`);
      if (name === "up") response.writeHead(url === "/healthz" ? 404 : 200).end("{}");
    });
    t.after(fake.stop);
    endpoints.push(fake.url);
  }
  await using first = new Codeq({ endpoints, token: "t", ...PATIENT });
  const begun = performance.now();
  await Promise.all([first.request("GET", "/a"), first.request("GET", "/a")]);
  assertTimely(performance.now() - begun < 1_000, "the hung node has cost a second");
  assert.deepEqual(asked.splice(0), ["hung /healthz -", "up /healthz -", "up /a Bearer t", "up /a Bearer t"]);
  await using second = new Codeq({ endpoints, token: "t", ...PATIENT });
  await second.request("GET", "/a");
  assert.equal(asked[0], "up /healthz -");
});

test("a failing proxy is the last choice", LIMIT, async (t) => {
  const proxy = await startFake(({ url }, response) => response.writeHead(url === "/healthz" ? 502 : 200).end("1"));
  const well = await startFake((_, response) => response.end("2"));
  const hung = await startFake(() => undefined);
  for (const fake of [proxy, well, hung]) t.after(fake.stop);
  for (const other of [hung, proxy, well]) {
    await using codeq = new Codeq({ endpoints: [proxy.url, other.url], ...PATIENT });
    const begun = performance.now();
    const answer = await codeq.request("POST", "/a");
    // On a slow machine, the well node can miss its turn.
    if (performance.now() - begun < 250) assert.equal(answer, other === well ? 2 : 1);
  }
});

test("a node that has failed is asked again while another one hangs", LIMIT, async (t) => {
  let requests = 0;
  const hung = await startFake(() => undefined);
  const late = await startFake(({ socket }, response) => ((requests += 1) < 2 ? socket.destroy() : response.end("1")));
  for (const fake of [hung, late]) t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: [hung.url, late.url], ...PATIENT });
  assert.equal(await codeq.request("POST", "/a"), 1);
  await using hasty = new Codeq({ endpoints: [hung.url, hung.url], timeoutMs: Infinity, retryMs: 1 });
  await assert.rejects(hasty.create("a", 1), { code: "unavailable", definite: true });
});

test("all addresses of a name are tried", LIMIT, async (t) => {
  const fake = await startFake((_, response) => response.end("1"));
  t.after(fake.stop);
  const addresses = ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", (_name: string, _options: object, done: (...found: unknown[]) => void) => {
    setImmediate(done, null, addresses);
  });
  await using codeq = new Codeq({ endpoints: fake.url.replace("127.0.0.1", "localhost"), retryMs: 0 });
  assert.equal(await codeq.request("GET", "/a"), 1);
});

test("a timeout discards the idle connections", LIMIT, async (t) => {
  const silent = new Set<Socket>();
  let unanswered = 0;
  const fake = await startFake(({ socket }, response) => {
    if (silent.has(socket)) unanswered += 1;
    else response.end("{}");
    silent.add(socket);
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url, timeoutMs: 500, retryMs: Infinity });
  await Promise.all(Array.from({ length: 8 }, () => codeq.task("a")));
  // On a slow machine, these calls can already have met a silent connection.
  unanswered = 0;
  await codeq.task("a");
  assert(unanswered <= 1, `${unanswered} requests used silent connections`);
});

test("a proxy's 404 is repeated, also for a request that is not idempotent", LIMIT, async (t) => {
  let requests = 0;
  const fake = await startFake((_, response) => response.writeHead((requests += 1) === 3 ? 200 : 404).end("1"));
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url, ...PATIENT });
  assert.equal(await codeq.request("POST", "/a"), 1);
  await assert.rejects(codeq.create("a", 1, { retryMs: 0 }), { code: "unexpected_response", definite: true });
});

test("closing a client ends its connections, requests and pauses", LIMIT, async (t) => {
  const sockets: Socket[] = [];
  const fake = await startFake(({ url, socket }, response) => {
    sockets.push(socket);
    if (url === "/busy") response.writeHead(503).end('{"code":"overloaded","definite":true,"retryAfterMs":3600000}');
  });
  t.after(fake.stop);
  const codeq = new Codeq({ endpoints: fake.url, ...PATIENT });
  const calls = ["/busy", "/silent"].map((path) => assert.rejects(codeq.request("GET", path)));
  await until("both requests have arrived", () => sockets.length === 2);
  await Promise.all([codeq.close(), ...calls]);
  await until("the connections are closed", () => sockets.every((socket) => socket.closed));
});

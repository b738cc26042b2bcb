/** Connections, time limits and tokens. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import { type AddressInfo, connect, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";

import { Codeq } from "../src/index.js";
import { Deadline } from "../src/time.js";
import { VERSION } from "../src/version.js";
import { selfSigned } from "./certificate.js";
import { answerEmpty, startFake } from "./server.js";
import { LONGEST_MS } from "./time.js";

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return (server.address() as AddressInfo).port;
}

test("a response that is invalid, too large or cut off is no answer", async (t) => {
  const ok = "HTTP/1.1 200 OK\r\n";
  const heads = ["SSH-2.0\r\n\r\n", `${ok}content-length: -1\r\n\r\n`, ok + "a".repeat(70_000)];
  const texts = [...heads, `${ok}transfer-encoding: chunked\r\n\r\nxyz\r\n`, `${ok}content-length: 3\r\n\r\n{}`];
  const piece = Buffer.alloc(1 << 20);
  const fake = await startFake(({ socket }, response, body) => {
    if (body) socket.end(JSON.parse(body) as string);
    else for (let count = 0; count <= 256; count += 1) response.write(piece);
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url, timeoutMs: Infinity, retryMs: 0 });
  for (const text of texts) {
    await assert.rejects(codeq.request("POST", "/", text), { code: "unavailable", definite: false });
  }
  await assert.rejects(codeq.request("POST", "/"), /too large/);
});

test("a header is sent as UTF-8", async (t) => {
  const fake = await startFake(({ headers }, response) => {
    response.end(JSON.stringify({ name: Buffer.from(String(headers["idempotency-key"]), "latin1").toString() }));
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url });
  assert.equal((await codeq.batches.create([], { idempotencyKey: "ü€" })).name, "ü€");
});

test("calls beyond the limit of connections wait, and connections are used again", async (t) => {
  const ports = new Set<number | undefined>();
  const fake = await startFake((request, response) => {
    ports.add(request.socket.remotePort);
    response.end(JSON.stringify({ id: request.url }));
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: `${fake.url}/prefix/`, timeoutMs: Infinity, retryMs: 600_000 });
  const tasks = await Promise.all(Array.from({ length: 600 }, (_, place) => codeq.task(String(place))));
  assert(tasks.every(({ id }, place) => id === `/prefix/v1/codeq/tasks/${place}`));
  assert(ports.size <= 256, `${ports.size} connections`);
  assert.deepEqual(await codeq.request("GET", "/a b\r\nü"), { id: "/prefix/a%20b%0D%0A%C3%BC" });
  await assert.rejects(codeq.batches.create([], { idempotencyKey: "a\r\nb: c" }), { code: "invalid_field" });
});

test("the time limit of a call holds while a server is silent", async () => {
  const fake = await startFake(() => undefined);
  await using codeq = new Codeq({ endpoints: fake.url, retryMs: 500, timeoutMs: 600_000 });
  const calls = [codeq.create("a", 1), codeq.createMany("a", [1, 2]), codeq.result("a", { timeoutMs: 100 }), codeq.result("a", { timeoutMs: 0 })];
  await Promise.all(calls.map((call) => assert.rejects(call, /no answer within 1/)));
  await fake.stop();
});

test("each deadline expires at its last time, unless it is cleared", async () => {
  const expired: string[] = [];
  await new Promise<void>((resolve) => {
    const [cleared, early, moved] = ["cleared", "early", "moved"].map((name) => new Deadline(() => {
      if (expired.push(name) === 2) resolve();
    }));
    moved!.set(600_000);
    cleared!.set(1);
    early!.set(20);
    cleared!.clear();
    moved!.set(40);
  });
  assert.deepEqual(expired.toSorted(), ["early", "moved"]);
});

test("a refusal by a proxy is definite and is not repeated", async () => {
  let requests = 0;
  const fake = await startFake((_, response, body) => {
    requests += 1;
    response.writeHead((JSON.parse(body) as { payload: number }).payload).end("<html>");
  });
  await using codeq = new Codeq({ endpoints: fake.url });
  for (const status of [308, 401, 413]) {
    await assert.rejects(codeq.create("a", status), { code: "unexpected_response", definite: true, message: new RegExp(`status ${status}`) });
  }
  assert.equal(requests, 3);
  await fake.stop();
});

test("the client checks certificates, also through a proxy", async () => {
  const { cert, key } = selfSigned("localhost");
  const port = await listen(createSecureServer({ cert, key }, (_, response) => response.end('{"id":"secure"}')));
  const tunnels: unknown[] = [];
  const proxyPort = await listen(createServer().on("connect", (request, socket) => {
    tunnels.push([request.url, request.headers["proxy-authorization"]]);
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    socket.on("error", () => undefined).pipe(connect(port, "127.0.0.1").on("error", () => undefined)).pipe(socket);
  }));
  const endpoints = `https://localhost:${port}`;
  for (const proxy of [undefined, `http://a:b@127.0.0.1:${proxyPort}`]) {
    await using trusting = new Codeq({ endpoints, proxy, tls: { ca: cert } });
    assert.equal((await trusting.task("a")).id, "secure");
    await using stranger = new Codeq({ endpoints, proxy, retryMs: Infinity });
    await assert.rejects(stranger.task("a"), /self.signed certificate/);
  }
  assert.deepEqual(tunnels, Array(2).fill([`localhost:${port}`, "Basic YTpi"]));
  await using misnamed = new Codeq({ endpoints: `https://127.0.0.1:${port}`, tls: { ca: cert }, retryMs: Infinity });
  await assert.rejects(misnamed.task("a"), /does not match/);
});

for (const [way, options, setUp] of [
  ["--use-system-ca", ["--use-system-ca"], ""],
  ["setDefaultCACertificates", [], 'tls.setDefaultCACertificates([fs.readFileSync(process.env.SSL_CERT_FILE, "utf8")]);'],
] as const) {
  // On these systems, the authorities of the system are not in a file.
  const skip = setUp === "" && ["darwin", "win32"].includes(process.platform);
  test(`the thread of a worker trusts the authorities of the application: ${way}`, { skip }, async (t) => {
    const { cert, key } = selfSigned("localhost");
    const folder = await mkdtemp(join(tmpdir(), "codeq-authority-"));
    t.after(() => rm(folder, { recursive: true }));
    const env = { ...process.env, SSL_CERT_FILE: join(folder, "ca.pem") };
    await writeFile(env.SSL_CERT_FILE, cert);
    const port = await listen(createSecureServer({ cert, key }, (_, response) => {
      response.end('{"tasks":[{"id":"secure","command":"a","leaseToken":"1"}]}');
    }));
    const program = `${setUp}
      import(${JSON.stringify(import.meta.resolve("../src/index.js"))}).then(({ Codeq }) => {
        const end = (text) => { fs.writeSync(1, text); process.exit(); };
        const codeq = new Codeq({ endpoints: "https://localhost:${port}" });
        codeq.worker({ a: (_, { id }) => end(id) }, { onEvent: (event) => event.error && end(event.error.message) });
      });`;
    const { stdout, stderr } = await promisify(execFile)(process.execPath, [...options, "--eval", program], { env, timeout: LONGEST_MS });
    assert.deepEqual([stdout, stderr], ["secure", ""]);
  });
}

test("a worker continues with the new token of its file after the old one has expired", async () => {
  const folder = await mkdtemp(join(tmpdir(), "codeq-token-"));
  const tokenFile = join(folder, "token");
  assert.throws(() => new Codeq({ tokenFile }), { field: "tokenFile" });
  await writeFile(tokenFile, "old\n");
  const { promise: isRenewed, resolve: renewed } = Promise.withResolvers();
  let replaced: Promise<void> | undefined;
  const fake = await startFake(({ headers }, response) => {
    if (headers.authorization !== "Bearer old") {
      renewed(headers.authorization);
      answerEmpty(response);
      return;
    }
    replaced ??= writeFile(tokenFile, "new\n");
    response.writeHead(401).end('{"code":"token_expired","definite":true}');
  });
  const codeq = new Codeq({ endpoints: fake.url, tokenFile });
  const worker = codeq.worker({ a: () => 1 }, { onEvent: () => undefined });
  assert.equal(await Promise.race([isRenewed, worker.finished]), "Bearer new");
  await codeq.close();
  await fake.stop();
  await rm(folder, { recursive: true });
});

test("a client reads its token file again after a refusal, and keeps the token while the file is empty", async () => {
  const folder = await mkdtemp(join(tmpdir(), "codeq-token-"));
  const tokenFile = join(folder, "token");
  await writeFile(tokenFile, "token-0");
  const tokens: unknown[] = [];
  const fake = await startFake(({ headers }, response) => {
    const count = tokens.push(headers.authorization?.slice("Bearer ".length));
    const refusal = { 1: '{"code":"invalid_credentials","definite":true}', 3: "<html>", 5: "<html>" }[count];
    writeFileSync(tokenFile, count === 5 ? "" : `token-${count - 1 + (count % 2)}`);
    response.writeHead(refusal ? 401 : 200).end(refusal ?? "{}");
  });
  await using codeq = new Codeq({ endpoints: fake.url, tokenFile });
  for (let calls = 0; calls < 3; calls += 1) await codeq.task("a");
  assert.deepEqual(tokens, ["token-0", "token-1", "token-1", "token-3", "token-3", "token-3"]);
  await fake.stop();
  await rm(folder, { recursive: true });
});

test("a call without a token has no effect", async () => {
  const fake = await startFake(() => assert.fail("the client sent a request"));
  await using codeq = new Codeq({ endpoints: fake.url, token: () => Promise.reject(new Error("the issuer is down")) });
  await assert.rejects(codeq.create("a", 1), { definite: true, message: /there is no token: the issuer is down/ });
  await fake.stop();
});

test("the client names the version of its package", async () => {
  const { version } = JSON.parse(await readFile(new URL("../../package.json", import.meta.url), "utf8")) as { version: string };
  assert.equal(VERSION, version);
});

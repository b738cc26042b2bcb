/** One client whose `token` function reads an `AsyncLocalStorage`, and a real server with two tenants. */
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Codeq, CodeqError, many } from "../src/index.js";
import { startFake, startServer } from "./server.js";

const TENANTS = ["acme", "globex"];
const SCOPES = ["claim", "heartbeat", "abandon", "nack", "result"].map((name) => `codeq:${name}`);

await using folder = await mkdtempDisposable(join(tmpdir(), "codeq-"));
const file = join(folder.path, "tokens.json");
const tokens = TENANTS.map((name) => ({ token: name, subject: name, raw: { tenantId: name }, scopes: SCOPES, eventTypes: ["*"] }));
await writeFile(file, JSON.stringify({ tokens }));
const server = await startServer(
  ...["producer", "worker"].flatMap((role) => [`--auth-${role}-provider`, "static", `--auth-${role}-config-file`, file]),
);
const storage = new AsyncLocalStorage<string>();
const current = (): string => storage.getStore() ?? "";
const seen = (): object => ({ tenant: current() });
const codeq = new Codeq({ endpoints: server.url, token: current });
after(async () => {
  await codeq.close();
  await server.stop();
});

/** Calls `act` at once for `count` callers, whose tenants alternate. */
function alternating<Result>(count: number, act: (tenant: string) => Promise<Result>): Promise<Result[]> {
  return Promise.all(Array.from({ length: count }, (_, place) => storage.run(TENANTS[place % 2]!, act, TENANTS[place % 2]!)));
}

/** Checks that each tenant has `count` tasks in `queue`, with its name as the payload. */
async function checkOwners(queue: string, count: number): Promise<void> {
  const found = await alternating(2, () => Array.fromAsync(codeq.list({ queue }), (task) => task.payload));
  assert.deepEqual(found, TENANTS.map((tenant) => Array<string>(count).fill(tenant)));
}

for (const [kind, token] of Object.entries({ plain: current, async: () => Promise.resolve().then(current) })) {
  test(`simultaneous creations stay in their tenants with a token function that is ${kind}`, async () => {
    await using client = new Codeq({ endpoints: server.url, token });
    for (const count of [2, 40]) await alternating(count, (tenant) => client.create(kind, tenant));
    await checkOwners(kind, 21);
  });
}

test("calls that shared a refused token renew it in their own contexts", async () => {
  let calls = 0;
  await using client = new Codeq({ endpoints: server.url, token: () => ((calls += 1) <= 4 ? "expired" : current()) });
  await alternating(4, (tenant) => client.create("renewed", tenant));
  await checkOwners("renewed", 2);
});

test("a caller without a token fails alone", async () => {
  await using client = new Codeq({ endpoints: server.url, token: () => storage.getStore() ?? assert.fail("no tenant") });
  const created = alternating(2, (tenant) => client.create("alone", tenant));
  await assert.rejects(client.create("alone", "nobody"), /there is no token: .*no tenant/);
  await created;
  await checkOwners("alone", 1);
});

test("calls with the same token share a request, whose unknown outcome outlasts a renewal", async () => {
  const requests: string[] = [];
  const fake = await startFake(({ url = "", headers }, response) => {
    requests.push(`${headers.authorization!} ${url.split("?")[0]!}`);
    if (requests.length <= 2) response.destroy();
    else response.writeHead(401).end('{"code":"invalid_credentials","definite":true}');
  });
  await using client = new Codeq({ endpoints: fake.url, token: current });
  const errors = await alternating(6, (tenant) => client.create("shared", tenant).catch((error: unknown) => error));
  await fake.stop();
  assert.deepEqual(requests.slice(0, 2).sort(), TENANTS.map((tenant) => `Bearer ${tenant} /v1/codeq/tasks/batch`));
  assert(errors.every((error) => error instanceof CodeqError && !error.definite));
});

test("waits that share lists get the results of their tenants", async () => {
  const tasks = await alternating(140, (tenant) => codeq.create("waited", tenant));
  const results = alternating(140, () => tasks.shift()!.result());
  const workers = TENANTS.map((tenant) => storage.run(tenant, () => codeq.worker({ waited: seen })));
  assert.deepEqual(await results, await alternating(140, (tenant) => Promise.resolve({ tenant })));
  await Promise.all(workers.map((worker) => worker.stop()));
});

test("a handler that enters another tenant does not change the token of its worker", async () => {
  const enter = (): object => {
    const before = seen();
    storage.enterWith("globex");
    return before;
  };
  await storage.run("acme", async () => {
    await using worker = codeq.worker({ entered: enter }, { concurrency: 1 });
    for (let round = 0; round < 2; round += 1) {
      assert.deepEqual(await (await codeq.create("entered", {})).result({ timeoutMs: 10_000 }), { tenant: "acme" });
    }
    assert.equal((await worker.stop()).lost, 0);
  });
});

test("workers of two tenants that share a handler of many tasks keep their tasks apart", async () => {
  const gathered = many((items) => items.map(seen), { size: 2, waitMs: 60_000 });
  const workers = TENANTS.map((tenant) => storage.run(tenant, () => codeq.worker({ gathered })));
  const waits = [];
  for (const tenant of [...TENANTS, ...TENANTS]) {
    const task = await storage.run(tenant, () => codeq.create("gathered", tenant));
    waits.push(storage.run(tenant, () => task.result()));
    while ((await storage.run(tenant, () => codeq.task(task.id))).state === "READY") await sleep(10);
  }
  assert.deepEqual(await Promise.all(waits), [...TENANTS, ...TENANTS].map((tenant) => ({ tenant })));
  await Promise.all(workers.map((worker) => worker.stop()));
});

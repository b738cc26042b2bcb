/** Schedules with an owner. */
import assert from "node:assert/strict";
import { test } from "node:test";

import { Codeq, type DeclaredSchedule } from "../src/index.js";
import { TestServer } from "../src/testing.js";
import { answerEmpty, startFake } from "./server.js";
import { until } from "./time.js";

const daily = (name: string): DeclaredSchedule => ({ queue: "digest", name, payload: 1, cron: "0 6 * * *" });

test("a new list replaces the schedules of its owner, and a superseded one changes nothing", async () => {
  await using server = await TestServer.start();
  const { schedules } = server.client;
  const names = async (): Promise<string> =>
    (await Array.fromAsync(schedules.list())).map(({ owner, name }) => [owner, name]).join();
  assert.equal((await schedules.declare("shop", [daily("old")])).inEffect, true);
  server.client.worker({ digest: () => 1 }, { owner: "shop", schedules: [daily("new")], blockedMs: 0 });
  await until("the worker has declared its list", async () => (await names()) === "shop,new");
  assert.equal((await schedules.declare("shop", [daily("old")])).inEffect, false);
  assert.equal(await names(), "shop,new");
  assert.throws(() => server.client.worker({ digest: () => 1 }, { schedules: [] }), { field: "owner" });
});

test("a worker logs a failed declaration, and repeats it", async (t) => {
  const log = t.mock.method(console, "error", () => undefined);
  const refusals = [[503, "upgrade_in_progress"], undefined, [403, "missing_scope"]] as const;
  let declarations = 0;
  const fake = await startFake(({ url = "" }, response) => {
    if (url.includes("/claim")) {
      answerEmpty(response);
    } else {
      const [status, code] = refusals[declarations] ?? [200];
      declarations += 1;
      response.writeHead(status).end(JSON.stringify({ code, definite: true, renewAfterSeconds: 0.05 }));
    }
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url });
  codeq.worker({ digest: () => 1 }, { owner: "shop", schedules: [daily("a"), daily("b")], blockedMs: 0 });
  await until("the worker renews its declaration", () => declarations > 5);
  assert.equal(log.mock.callCount(), 2);
});

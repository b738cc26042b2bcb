import { readFileSync } from "node:fs";

import type { Task } from "../src/types";
import { type Cluster, TOKENS } from "./support/cluster.ts";
import { commandIn, create, expect, open, test, work } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

/** Creates dead letters and returns their ids. */
async function deadLetters(cluster: Cluster, command: string, count: number): Promise<string[]> {
  const ids = [];
  for (let payload = 0; payload < count; payload += 1) {
    ids.push(await create(cluster, { command, payload, maxAttempts: 1 }));
    await work(cluster, command, { error: "no route" });
  }
  return ids;
}

/** Goal: an operator redrives one dead letter, saves the others with their payloads, and deletes them. */
test("redrive one dead letter, export and delete the others", async ({ dashboard, cluster }) => {
  const [first] = await deadLetters(cluster, "test.export", 3);
  await open(dashboard, cluster.url, `tasks/${first ?? ""}`, "test.export");
  await dashboard.getByRole("button", { name: "Redrive" }).click();
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.export Ready" })).toBeVisible();

  await open(dashboard, cluster.url, "dead?command=test.export", "Dead letters");
  await expect(dashboard.getByRole("heading", { name: "2 dead letters in 1 group" })).toBeVisible();
  await expect(dashboard.getByText(/^The oldest ended .*of test.export take [\d.]+ (Ki)?B of disk/)).toBeVisible();
  const saved = dashboard.waitForEvent("download");
  await dashboard.getByRole("button", { name: "Export" }).click();
  const lines = readFileSync(await (await saved).path(), "utf8");
  expect(lines.match(/"payload":\d/g)?.sort()).toEqual(['"payload":1', '"payload":2']);

  await dashboard.getByRole("button", { name: "Delete matching" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel(/to confirm/).fill("purge");
  await dialog.getByRole("button", { name: "Delete 2 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("2 tasks deleted");
});

/** Goal: the deletion of all dead letters says so, in its request and in its command, and both name the tenant. */
test("delete the dead letters of all queues", async ({ dashboard, cluster }) => {
  await deadLetters(cluster, "test.all", 1);
  // The other tests need their dead letters, so the server only counts.
  await dashboard.route(/dlq\/purge/, (route) =>
    route.continue({ postData: { ...(route.request().postDataJSON() as object), dryRun: true } }),
  );
  await open(dashboard, cluster.url, "dead?errorContains=", "Dead letters");
  await dashboard.getByRole("button", { name: "Delete all" }).click();
  const dialog = dashboard.getByRole("dialog");
  await expect(await commandIn(dialog)).toContainText(/codeq dlq purge --yes --all .*--tenant acme/);
  await dialog.getByLabel(/to confirm/).fill("purge");
  await dialog.getByRole("button", { name: /^Delete \d/ }).click();
  const sent = dashboard.waitForRequest(/dlq\/purge\?tenant=acme$/);
  await dialog.getByRole("button", { name: "Start now" }).click();
  expect((await sent).postDataJSON()).toMatchObject({ all: true, confirm: "purge" });
  await expect(dialog).toContainText("Finished");
});

/** Goal: an operator finds a dead letter by its type, and reads its stack trace as it was sent, also on a phone. */
test("read the stack trace of a dead letter", async ({ dashboard, cluster }) => {
  const errorStack = `Traceback:\n  File "<img src=x>/${"deep/".repeat(60)}job.py", line 7\nKeyError: 'last4'`;
  const id = await create(cluster, { command: "test.trace", payload: 1, maxAttempts: 1 });
  await work(cluster, "test.trace", { error: "no card", details: { errorType: "KeyError", errorStack } });
  await open(dashboard, cluster.url, "dead?command=test.trace", "Dead letters");
  await expect(dashboard.getByRole("link", { name: "KeyError: no card" })).toBeVisible();

  await dashboard.setViewportSize({ width: 390, height: 800 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.trace");
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText("Its only attempt failed");
  const trace = dashboard.getByRole("group", { name: "Stack trace of attempt 1" });
  expect(await trace.innerText()).toBe(errorStack);
  expect(await trace.evaluate((pre) => pre.scrollWidth > pre.clientWidth && pre.clientWidth < 390)).toBe(true);
  expect(await dashboard.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(390);
});

/** Goal: a redrive can be withdrawn before it starts, stopped while it runs, and resumed. */
test("withdraw, stop and resume a redrive", async ({ dashboard, cluster }) => {
  await deadLetters(cluster, "test.stopped", 60);
  await open(dashboard, cluster.url, "dead?command=test.stopped", "Dead letters");
  await dashboard.getByRole("button", { name: "Redrive matching" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Tasks per second").fill("1");
  await dialog.getByRole("button", { name: "Redrive 60 tasks" }).click();
  await dialog.getByRole("button", { name: "Withdraw" }).click();
  await dialog.getByRole("button", { name: "Redrive 60 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await dialog.getByRole("button", { name: "Stop" }).click();
  await expect(dialog).toContainText("Stopped:");

  await open(dashboard, cluster.url, "operations", "Operations");
  const row = dashboard.getByRole("row", { name: /test.stopped/ });
  await row.getByRole("button", { name: "Resume" }).click();
  await expect(row).toContainText("Running");
  await row.getByRole("button", { name: "Stop" }).click();
  await expect(row).toContainText("Stopped");
});

/** Goal: failed tasks have groups too, and the redrive of a variant leaves the rest of its group. */
test("redrive one variant of failed tasks", async ({ dashboard, cluster }) => {
  const worker = TOKENS.worker("sync-1");
  for (const payload of [100_015, 100_015, 100_016]) {
    await create(cluster, { command: "test.variants", payload });
    const task = await call<Task>(cluster.url, worker, "v1/codeq/tasks/claim", { commands: ["test.variants"] });
    const result = { leaseToken: task?.leaseToken, status: "FAILED", error: `no order ${payload}` };
    await call(cluster.url, worker, `v1/codeq/tasks/${task?.id ?? ""}/result`, result);
  }
  await open(dashboard, cluster.url, "dead?command=test.variants", "Dead letters");
  await dashboard.getByRole("button", { name: "Failed tasks", exact: true }).click();
  const variants = dashboard.getByRole("row", { name: "no order <*>" }).getByRole("listitem");
  await expect(variants).toHaveText(["2 × no order 100015", "1 × no order 100016"]);
  await variants.getByRole("link", { name: "100015" }).click();
  await expect(dashboard.getByRole("heading", { name: "2 failed tasks in 1 group" })).toBeVisible();
  await dashboard.getByRole("button", { name: "Redrive", exact: true }).click();
  await expect(dashboard.getByRole("dialog")).toContainText("no order 100015");
  await dashboard.getByRole("button", { name: "Redrive 2 tasks" }).click();
  await dashboard.getByRole("button", { name: "Start now" }).click();
  await expect(dashboard.getByRole("dialog")).toContainText("Finished: 2 tasks redriven");
});

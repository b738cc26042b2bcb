/** Who fills a server, and with what. */
import type { Batch, Queue } from "../src/types";
import { Cluster, TOKENS } from "./support/cluster.ts";
import { axe, create, expect, open, signIn, test } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

/** Goal: an operator sees the node and the largest tenant first, and reaches its queue. A tenant sees only itself. */
test("see who takes the room", async ({ page, context, cluster }) => {
  const task = { command: "test.bulky", payload: "x".repeat(200_000) };
  for (let at = 0; at < 50; at++) await call(cluster.url, TOKENS.operator, "v1/codeq/tasks?tenant=umbrella", task);
  const [tenants, node] = [page.locator("summary"), page.getByRole("region", { name: "Node node-a" })];

  await signIn(context, cluster.url, TOKENS.operator);
  await open(page, cluster.url, "", "Overview");
  await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name: "Usage" }).click();
  await expect(node).toContainText(/Memory.*Disk.* free/);
  await expect(tenants.first()).toContainText(/^umbrella.*running tasks in test.bulky.*% of all tenants/);
  await expect(page.getByText("refused")).toHaveCount(0);
  await tenants.filter({ hasText: "acme" }).click();
  await expect(page.getByRole("group", { name: "Usage of acme" })).toContainText("Schedules");
  expect(await axe(page)).toEqual([]);
  await page.getByRole("link", { name: "test.bulky" }).first().click();
  await expect(page).toHaveURL(/queues\/test.bulky\?tenant=umbrella/);

  await signIn(context, cluster.url, TOKENS.viewer);
  await open(page, cluster.url, "usage", "Usage");
  await expect(tenants).toHaveText([/^acme/]);
  await expect(node).toHaveCount(0);
});

/** Goal: the alarm of a full disk leads to the usage of all tenants, which marks those that are refused. */
test("follow an alarm to a refused tenant", async ({ page, context }) => {
  const cluster = await Cluster.start({ nodes: 1 });
  try {
    await create(cluster, { command: "test.full", payload: 1 });
    cluster.kill("node-a");
    await cluster.restart("node-a", ["--disk-low", "1024TiB"]);
    await signIn(context, cluster.url, TOKENS.admin);
    await open(page, cluster.url, "", "Overview");
    await page.getByRole("link", { name: "Open the usage" }).click();
    await expect(page).toHaveURL(/usage\?by=disk&tenant=\*/);
    await expect(page.locator("summary")).toContainText(/^acme New work.* refused/);
    expect(await axe(page)).toEqual([]);
  } finally {
    await cluster.stop();
  }
});

/** Goal: a batch says which limit keeps its tasks from adding children. */
test("a batch says that its children are refused", async ({ page, context }) => {
  const cluster = await Cluster.start({ nodes: 1 });
  try {
    const createBatch = (length: number): Promise<Batch | undefined> => {
      const tasks = Array.from({ length }, (_, payload) => ({ command: "test.parent", payload }));
      return call<Batch>(cluster.url, TOKENS.admin, "v1/codeq/batches", { tasks });
    };
    const batch = await createBatch(10);
    // Children have a margin of 10,000 tasks beyond the limit.
    await createBatch(10_000);
    const ready = async (): Promise<number | undefined> =>
      (await call<Queue>(cluster.url, TOKENS.admin, "v1/codeq/queues/test.parent"))?.ready;
    await expect.poll(ready).toBe(10_010);
    cluster.kill("node-a");
    await cluster.restart("node-a", ["--limits-max-live-tasks", "2"]);
    await signIn(context, cluster.url, TOKENS.admin);
    await open(page, cluster.url, `batches/${batch?.batchId ?? ""}`, "Batch");
    await expect(page.getByText("cannot add children")).toContainText("maxLiveTasks");
    expect(await axe(page)).toEqual([]);
  } finally {
    await cluster.stop();
  }
});

/** Batches: finding them, following them, and the links between a batch and its tasks. */
import type { Locator, Page } from "@playwright/test";

import type { Batch, BatchTaskPage, Task } from "../src/types";
import { type Cluster, TOKENS } from "./support/cluster.ts";
import { axe, commandIn, create, expect, open, run, send, test, work } from "./support/dashboard.ts";

const WORKER = TOKENS.worker("sync-1");

const createBatch = async (cluster: Cluster, batch: object): Promise<string> =>
  (await send<Batch>(cluster, TOKENS.admin, "batches", batch)).batchId;

const claim = (cluster: Cluster, queue: string): Promise<Task> =>
  send(cluster, WORKER, "tasks/claim", { commands: [queue], waitSeconds: 20, leaseSeconds: 300 });

const member = (command: string, name: string, more: object = {}): object => ({
  name,
  command,
  payload: name,
  maxAttempts: 1,
  ...more,
});

const region = (page: Page, name: string): Locator => page.getByRole("region", { name, exact: true });
const heading = (page: Page, name: string): Locator => page.getByRole("heading", { level: 1, name });
const boxes = (page: Page): Locator => region(page, "Dependencies").getByRole("listitem");
const row = (page: Page, name: string): Locator =>
  region(page, "Tasks").getByRole("row", { name: new RegExp(`^${name} `) });

/** Goal: an operator finds batches by state, name and label, page by page, and by their id. */
test("find batches", async ({ dashboard, cluster }) => {
  const tasks = [member("test.found", "only")];
  const id = await createBatch(cluster, { name: "Found first", labels: { team: "red" }, open: true, tasks });
  await Promise.all(Array.from({ length: 50 }, (_, at) => createBatch(cluster, { name: `found ${at}`, tasks })));
  const links = region(dashboard, "Batches").getByRole("rowheader");

  await open(dashboard, cluster.url, "batches", "Batches");
  await dashboard.getByLabel("Name contains").fill("FOUND");
  await expect(dashboard).toHaveURL(/search=FOUND/);
  await expect(links).toHaveCount(50);
  await dashboard.getByRole("link", { name: "Next page" }).click();
  await expect(links).toHaveText([/^Found first/]);

  await dashboard.getByRole("button", { name: "Running" }).click();
  await expect(links).toHaveCount(50);
  await dashboard.getByLabel("Label").fill("team:red");
  await expect(dashboard.getByText("No batch matches")).toBeVisible();
  await dashboard.getByRole("button", { name: "Open" }).click();
  await dashboard.reload();
  await expect(links).toHaveText([/^Found first/]);
  await expect(dashboard.getByRole("img", { name: "1 active" })).toBeVisible();
  expect(await run(await dashboard.getByLabel("List these batches with codeq").innerText())).toContain(id);

  await dashboard.getByRole("button", { name: /^Find a task, batch/ }).click();
  await dashboard.getByRole("combobox").fill(id);
  await dashboard.getByRole("option", { name: /Found first/ }).click();
  await expect(heading(dashboard, "Found first Open")).toBeVisible();
  await dashboard.getByRole("link", { name: "team:red" }).click();
  await expect(links).toHaveText([/^Found first/]);

  await open(dashboard, cluster.url, `batches/${id.slice(0, 8)}${"0".repeat(28)}`, "Batch not found");
});

/** Goal: the page of a batch follows it to its end, and leads to its tasks, its child batch and back. */
test("follow a batch to its end @quick", async ({ dashboard, cluster }) => {
  const id = await createBatch(cluster, {
    name: "crawl",
    tasks: [
      member("test.crawl", "list"),
      member("test.crawl", "read", { dependsOn: ["list"] }),
      member("test.crawl", "sum", { dependsOnAll: true }),
    ],
    callbacks: { succeeded: { command: "test.crawled", payload: 1 } },
  });
  await open(dashboard, cluster.url, `batches/${id}`, "crawl");
  await expect(region(dashboard, "State")).toContainText("0 of 3 tasks completed");
  await expect(region(dashboard, "State").locator(".shares i")).toHaveCount(0);
  await expect(dashboard.getByRole("list", { name: "Callbacks" })).toContainText("test.crawled Waiting");
  await expect(boxes(dashboard)).toHaveText([/^list/, /^read.*Waiting.*Depends on list$/, /^sum.*all other tasks$/]);

  const { id: task, leaseToken } = await claim(cluster, "test.crawl");
  const batch = { name: "subfolder", tasks: [member("test.subfolder", "leaf")] };
  await send(cluster, WORKER, `tasks/${task}/children`, { leaseToken, batch });
  await send(cluster, WORKER, `tasks/${task}/result`, { leaseToken, status: "COMPLETED", result: {} });
  await expect(region(dashboard, "State")).toContainText("1 of 4 tasks completed");
  await expect(boxes(dashboard).filter({ hasText: "child batch" })).toHaveText([/^subfolder.*Added by list$/]);
  await expect(region(dashboard, "Dependencies").locator("path.of-all")).toHaveCount(2);

  await boxes(dashboard).getByRole("link", { name: "read" }).click();
  await expect(dashboard.getByRole("list", { name: "Depends on" })).toHaveText("list Completed");
  await expect(dashboard.getByRole("list", { name: "Needed by" })).toHaveText("sum Waiting");
  await region(dashboard, "Batch").getByRole("link", { name: "crawl" }).click();
  await region(dashboard, "Child batches").getByRole("link", { name: "subfolder" }).click();
  await expect(region(dashboard, "Dependencies")).toContainText("No task depends on another");
  await region(dashboard, "Details").getByRole("link", { name: id }).click();

  for (const queue of ["test.subfolder", "test.crawl", "test.crawl"]) await work(cluster, queue, { result: {} });
  await expect(heading(dashboard, "crawl Succeeded")).toBeVisible();
  await expect(dashboard.getByRole("button", { name: "Cancel (It has succeeded)" })).toBeVisible();
  for (const command of await dashboard.locator(".command code").allTextContents())
    expect(await run(command), command).toMatch(/completed/i);
  await dashboard.getByRole("list", { name: "Callbacks" }).getByRole("link", { name: "succeeded" }).click();
  await expect(region(dashboard, "Batch")).toContainText("Callback (succeeded) of");

  await open(dashboard, cluster.url, "batches?search=subfolder", "Batches");
  await expect(dashboard.getByText("No batch matches")).toBeVisible();
  await dashboard.getByLabel("Include child batches").check();
  await expect(dashboard.getByRole("link", { name: "subfolder" })).toBeVisible();
  expect(await run(await dashboard.getByLabel("List these batches with codeq").innerText())).toContain("subfolder");
});

/** Goal: an operator redrives a failed batch and cancels it, and the commands in the dialogs work. */
test("redrive and cancel a batch", async ({ dashboard, cluster }) => {
  const tasks = [member("test.again", "first"), member("test.again", "second", { dependsOn: ["first"] })];
  const id = await createBatch(cluster, { name: "again", tasks });
  await work(cluster, "test.again", { error: "no route" });
  await open(dashboard, cluster.url, `batches/${id}`, "again Failed");
  await expect(row(dashboard, "first")).toContainText("no route");

  const dialog = dashboard.getByRole("dialog");
  await dashboard.getByRole("button", { name: "Redrive" }).click();
  await dialog.getByLabel("Keep the number of attempts").check();
  const redrive = await (await commandIn(dialog)).innerText();
  await dialog.getByRole("button", { name: "Redrive 1 task" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("Finished: 1 task redriven");
  await dashboard.keyboard.press("Escape");
  await expect(heading(dashboard, "again Running")).toBeVisible();
  await work(cluster, "test.again", { error: "no route" });
  await expect(heading(dashboard, "again Failed")).toBeVisible();
  await run(redrive);
  await expect(heading(dashboard, "again Running")).toBeVisible();

  await dashboard.getByRole("button", { name: "Cancel" }).click();
  await expect(await commandIn(dialog)).toContainText(`codeq batch cancel ${id} --tenant acme --endpoints`);
  await dialog.getByRole("button", { name: "Cancel the batch" }).click();
  await expect(heading(dashboard, "again Cancelled")).toBeVisible();
  await expect(row(dashboard, "second")).toContainText("never started");
  await expect(dashboard.getByRole("button", { name: "Redrive (It is cancelled)" })).toBeVisible();

  await open(dashboard, cluster.url, "operations", "Operations");
  await expect(dashboard.getByRole("row", { name: new RegExp(id) }).first()).toContainText("1 task redriven");
});

/** Goal: after a purge, the batch says that the task is deleted, and has no link that leads nowhere. */
test("a deleted task of a batch", async ({ dashboard, cluster }) => {
  const tasks = [member("test.gone", "first"), member("test.gone", "second", { dependsOn: ["first"] })];
  const id = await createBatch(cluster, { name: "purged", tasks });
  await work(cluster, "test.gone", { error: "no route" });
  await open(dashboard, cluster.url, `dead?batchId=${id}`, "Dead letters");
  await dashboard.getByRole("button", { name: "Delete matching" }).click();
  await expect(dashboard.getByRole("dialog")).toContainText("1 task belongs to a batch");
  await open(dashboard, cluster.url, `batches/${id}`, "purged Failed");
  await expect(dashboard.getByRole("link", { name: "first" })).toHaveCount(2);
  await send(cluster, TOKENS.admin, "dlq/purge", { filter: { batchId: id }, confirm: "purge" });
  await expect(row(dashboard, "first")).toContainText("task deleted");
  await expect(dashboard.getByText("deleted and cannot be redriven: first.")).toBeVisible();
  await expect(dashboard.getByRole("link", { name: "first" })).toHaveCount(0);

  await dashboard.getByRole("button", { name: "Skip first" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Skip" }).click();
  await expect(row(dashboard, "first")).toContainText("Skipped");
  await expect(row(dashboard, "second")).toContainText("Ready");
  await expect(dashboard.getByText("deleted and cannot be redriven")).toBeHidden();
});

/** Goal: a waiting task is found by its payload, and its page follows it. A long graph fits, zooms and has times. */
test("follow a waiting task, and rerun its dependency", async ({ dashboard, cluster }) => {
  const tasks = Array.from({ length: 7 }, (_, at) =>
    member(
      "test.chain",
      `step${at}`,
      at === 0 ? {} : { dependsOn: [`step${at - 1}`], payload: { order: 777_120 + at } },
    ),
  );
  const id = await createBatch(cluster, { name: "chain", tasks });
  await open(dashboard, cluster.url, `batches/${id}`, "chain");
  await expect(row(dashboard, "step1")).toContainText('test.chain{"order":777121}');
  const graph = dashboard.getByRole("group", { name: "Graph of the dependencies" });
  const fits = (): Promise<boolean> => graph.evaluate((frame) => frame.scrollWidth <= frame.clientWidth);
  await expect.poll(fits).toBe(true);
  await dashboard.getByRole("button", { name: "Zoom in" }).click();
  await expect.poll(fits).toBe(false);
  await dashboard.getByRole("button", { name: "Fit" }).click();
  await expect(boxes(dashboard).last()).toBeInViewport({ ratio: 0.99 });

  await open(dashboard, cluster.url, "tasks?payloadContains=777121", "Tasks");
  await dashboard.getByRole("link", { name: "test.chain step1" }).click();
  await expect(region(dashboard, "State")).toContainText("Waits for its dependency");
  await expect(region(dashboard, "Payload")).toContainText("777121");
  await work(cluster, "test.chain", { result: {} });
  await expect(dashboard).not.toHaveURL(/bat-/);
  await expect(heading(dashboard, "test.chain Ready")).toBeVisible();

  await region(dashboard, "Batch").getByRole("link", { name: "chain" }).click();
  await expect(boxes(dashboard).first()).toHaveText(/^step0\d.*(s|min)Completed/);
  await dashboard.getByRole("button", { name: "Rerun step0" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Rerun" }).click();
  await expect(row(dashboard, "step0")).toContainText("Ready1 rerun");
});

/** Goal: a large batch shows its only failure first, and its full queue. Once it is cancelled, a redrive says so. */
test("what holds up a large batch", async ({ dashboard, cluster }) => {
  await run(`codeq queue policy set test.full --max-pending 1 --endpoints ${cluster.url}`);
  const tasks = Array.from({ length: 101 }, (_, at) => member("test.full", `part${at}`));
  const id = await createBatch(cluster, { name: "held", tasks: [...tasks, member("test.broken", "last")] });
  await work(cluster, "test.broken", { error: "no route" });
  await open(dashboard, cluster.url, `batches/${id}`, "held");
  await expect(dashboard.getByText("100 tasks wait for room in test.full: the queue is full")).toBeVisible();
  const rows = region(dashboard, "Tasks").locator("tbody tr");
  await expect(rows.first()).toContainText(/^last test.broken"last".*no route/);
  await dashboard.getByRole("list", { name: "States" }).getByRole("button", { name: "Active" }).click();
  await expect(rows).toHaveText([/^part0/]);

  await send(cluster, TOKENS.admin, `batches/${id}/cancel`, {});
  await open(dashboard, cluster.url, `dead?batchId=${id}`, "Dead letters");
  await dashboard.getByRole("button", { name: "Redrive matching" }).click();
  await expect(dashboard.getByRole("dialog")).toContainText("1 will be skipped: the batch is cancelled");
});

/** Goal: 100 tasks have a graph. With one more, the page says why it has none, and still leads to every task. */
test("a batch that is too large for a graph", async ({ dashboard, cluster }) => {
  const parts = Array.from({ length: 99 }, (_, at) => member("test.part", `part${at}`, { dependsOn: ["split"] }));
  const id = await createBatch(cluster, {
    name: "large",
    open: true,
    tasks: [member("test.split", "split"), ...parts],
  });
  await work(cluster, "test.split", { result: {} });
  await open(dashboard, cluster.url, `batches/${id}`, "large");
  await expect(boxes(dashboard)).toHaveCount(100);

  const tasks = [member("test.last", "last", { dependsOn: ["split"] })];
  await send(cluster, TOKENS.admin, `batches/${id}/tasks`, { tasks });
  await expect(region(dashboard, "Dependencies")).toContainText("too large for a graph, which shows up to 100 tasks");
  await dashboard.getByRole("link", { name: "Next page" }).click();
  await row(dashboard, "last").getByRole("link").click();
  await expect(region(dashboard, "Batch")).toContainText("Shown for batches of up to 100 tasks");
  await dashboard.getByRole("list", { name: "Depends on" }).getByRole("link", { name: "split" }).click();
  await expect(heading(dashboard, "test.split Completed")).toBeVisible();

  await create(cluster, { command: "test.last", payload: "of no batch" });
  await region(dashboard, "Batch").getByRole("link", { name: "large" }).click();
  await dashboard.getByRole("link", { name: "Search its tasks" }).click();
  await expect(dashboard.getByRole("list", { name: "Active filters" })).toContainText(id);
  await dashboard.getByLabel("Queue", { exact: true }).fill("test.last");
  await expect(dashboard.getByRole("checkbox", { name: /^Select task/ })).toHaveCount(1);
  await dashboard.getByRole("button", { name: "Remove the filter Batch" }).click();
  await expect(dashboard.getByRole("checkbox", { name: /^Select task/ })).toHaveCount(2);
});

/** Goal: the page of a task shows what its worker saves meanwhile, with all digits. An edit can keep it, and a redrive clear it. */
test("the saved state of a task", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.saved", payload: 1, maxAttempts: 1 });
  const { id, leaseToken = "" } = await claim(cluster, "test.saved");
  await open(dashboard, cluster.url, `tasks/${id}`, "test.saved");
  await expect(dashboard.getByText(/^Live/)).toBeVisible();
  const saved = await dashboard.request.post(`${cluster.url}/v1/codeq/tasks/${id}/save`, {
    headers: { authorization: `Bearer ${WORKER}`, "content-type": "application/json" },
    data: Buffer.from(`{"leaseToken":"${leaseToken}","state":{"<b>row":9007199254740993}}`),
  });
  expect(saved.status()).toBe(200);
  await expect(region(dashboard, "Saved state")).toContainText('"<b>row": 9007199254740993');

  await send(cluster, WORKER, `tasks/${id}/nack`, { leaseToken, reason: "no route" });
  await expect(heading(dashboard, "test.saved Dead")).toBeVisible();
  const dialog = dashboard.getByRole("dialog");
  const clears = dialog.getByLabel("Clear the saved steps");
  await dashboard.getByRole("button", { name: "Edit" }).click();
  await dialog.getByLabel("Payload (JSON)").fill('"new"');
  await expect(clears).toBeChecked();
  await clears.uncheck();
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(region(dashboard, "Payload")).toContainText("new");
  await expect(region(dashboard, "Saved state")).toBeVisible();
  await dashboard.getByRole("button", { name: "Redrive" }).click();
  await clears.check();
  await dialog.getByRole("button", { name: "Redrive" }).click();
  await expect(heading(dashboard, "test.saved Ready")).toBeVisible();
  await expect(region(dashboard, "Saved state")).toBeHidden();
});

/** Goal: names stay text, and with long ones the pages pass axe and fit a phone, in light and dark. */
test("batches with long names and markup are accessible", async ({ dashboard, cluster }) => {
  const name = `<img src=x onerror=alert(1)>${"x".repeat(90)}`;
  const id = await createBatch(cluster, {
    name,
    labels: { note: "<img src=x>" },
    tasks: [
      member("test.markup", name),
      member("test.markup", "next", { dependsOn: [name] }),
      member("test.markup", "all", { dependsOnAll: true }),
    ],
  });
  await work(cluster, "test.markup", { result: {} });
  await work(cluster, "test.markup", { error: name });
  const { tasks } = await send<BatchTaskPage>(cluster, TOKENS.admin, `batches/${id}/tasks`);
  const pages = { batches: "Batches", [`batches/${id}`]: name, [`tasks/${tasks[0]?.taskId ?? ""}`]: "test.markup" };
  for (const [colorScheme, width] of [
    ["light", 1280],
    ["dark", 320],
  ] as const) {
    await dashboard.emulateMedia({ colorScheme });
    await dashboard.setViewportSize({ width, height: 900 });
    for (const [path, title] of Object.entries(pages)) {
      await open(dashboard, cluster.url, path, title);
      await expect(dashboard.getByRole("link", { name }).first()).toBeVisible();
      await expect(dashboard.locator("main img")).toHaveCount(0);
      expect.soft(await axe(dashboard), path).toEqual([]);
      expect
        .soft(await dashboard.evaluate(() => document.documentElement.scrollWidth), path)
        .toBeLessThanOrEqual(width);
    }
  }
});

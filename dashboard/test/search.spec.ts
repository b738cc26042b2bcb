import { readFileSync } from "node:fs";

import { shortId } from "../src/format";
import type { TaskPage } from "../src/types";
import { TOKENS } from "./support/cluster.ts";
import { commandIn, create, expect, open, run, send, test, work } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

/** Goal: a task is found by the text and by a field of its payload, and by the short id that lists show. */
test("search by payload and by short id @quick", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.sought", payload: { order: { id: 7001 }, note: "Blue Whale" } });
  await create(cluster, { command: "test.sought", payload: { order: { id: 70012 } } });
  const rows = dashboard.getByRole("rowheader");
  await open(dashboard, cluster.url, "tasks?command=test.sought", "Tasks");
  await expect(dashboard.getByRole("button", { name: "Ready", exact: true })).toBeVisible();
  await dashboard.getByRole("button", { name: "More filters" }).click();
  for (const [label, text] of [
    ["Payload contains", "blue whale"],
    ["Payload field", "order.id:7001"],
    ["Short id", shortId(id)],
  ] as const) {
    await expect(rows).toHaveCount(2);
    await dashboard.getByRole("textbox", { name: label }).fill(text);
    await expect(rows).toHaveText([/Blue Whale/]);
    await dashboard.getByRole("textbox", { name: label }).fill("");
  }

  await open(dashboard, cluster.url, "", "Overview");
  await dashboard.keyboard.press("/");
  await dashboard.keyboard.type(shortId(id).slice(1));
  await dashboard.getByRole("option", { name: `${id} short id` }).click();
  await expect(dashboard).toHaveURL(new RegExp(id));
  await dashboard.keyboard.press("/");
  const box = dashboard.getByRole("dialog").getByRole("combobox");
  const tasks = [{ command: "test.sought.batch", payload: 1 }];
  await send(cluster, TOKENS.admin, "batches", { name: "Sought import", tasks });
  const oldest = await send<TaskPage>(cluster, TOKENS.admin, "tasks?order=created&limit=200");
  const number = oldest.tasks.map((task) => shortId(task.id).slice(1)).find((digits) => /^\d+$/.test(digits)) ?? "";
  for (const [text, options] of [
    [number, [/search payloads/, /short id/]],
    ["sought imp", [/batch of 1 task/, /search payloads/]],
    ["https://example.com/a", [/search payloads/]],
  ] as const) {
    await box.fill(text);
    await expect(dashboard.getByRole("option")).toHaveText([...options]);
  }
  await box.fill("blue whale");
  await dashboard.keyboard.press("Enter");
  await expect(rows).toHaveText([/Blue Whale/]);
});

/** Goal: a search of several pages shows their sum, sends nothing after Stop, and continues where it stopped. */
test("stop and continue a long search", async ({ dashboard, cluster }) => {
  for (const payload of ["needle 1", "needle 2", "needle 3"]) await create(cluster, { command: "test.long", payload });
  // The server's pages get one task each, and end as if they had run out of time. The third one waits.
  let pages = 0;
  await dashboard.route(/\/v1\/codeq\/tasks\?.*payloadContains/, async (route) => {
    pages += 1;
    if (pages === 3) return;
    const response = await route.fetch({
      url: route
        .request()
        .url()
        .replace(/limit=\d+/, "limit=1"),
    });
    const page = (await response.json()) as TaskPage;
    await route.fulfill({ json: { ...page, scanned: 1000, partial: page.nextCursor !== undefined } });
  });
  await open(dashboard, cluster.url, "tasks?command=test.long&payloadContains=needle", "Tasks");
  const search = dashboard.getByRole("region", { name: "Search" });
  await expect(search).toContainText("Searching: 2,000 tasks examined, 2 found");
  await expect.poll(() => pages).toBe(3);
  const aborted = dashboard.waitForEvent("requestfailed", (request) => request.url().includes("payloadContains"));
  await search.getByRole("button", { name: "Stop" }).click();
  await aborted;
  await expect(search).toContainText("Stopped: 2,000 tasks examined");
  expect(pages).toBe(3);
  await search.getByRole("button", { name: "Continue" }).click();
  await expect(search).toContainText(/Finished: .* 3 found/);
  await expect(dashboard.getByRole("rowheader")).toHaveText([/needle 3/, /needle 2/, /needle 1/]);
});

/** Goal: the export, the redrive and the command of a search of dead letters take only its tasks. */
test("export and redrive the dead letters of a search", async ({ dashboard, cluster }) => {
  for (const payload of [
    '{\n  "shop": "north",\r\n  "n": 12345678901234567890, "s": "a\\n  <b>"\n}',
    '{"shop":"south"}',
  ]) {
    await run(`codeq task create test.shops '${payload}' --max-attempts 1 --endpoints ${cluster.url}`);
    await work(cluster, "test.shops", { error: "closed" });
  }
  // A list can be half a second behind.
  const dead = async (): Promise<unknown[] | undefined> => {
    const page = await call<TaskPage>(cluster.url, TOKENS.admin, "v1/codeq/dlq?command=test.shops&include=payload");
    return page?.tasks.map((task) => task.payload);
  };
  await expect.poll(dead).toHaveLength(2);
  await open(dashboard, cluster.url, "dead?command=test.shops", "Dead letters");
  await dashboard.getByLabel("Payload contains").fill("north");
  await expect(dashboard.getByRole("rowheader")).toHaveText([/north/]);
  const saved = dashboard.waitForEvent("download");
  await dashboard.getByRole("button", { name: "Export" }).click();
  const lines = readFileSync(await (await saved).path(), "utf8").split(/[\r\n]/);
  expect(lines).toEqual([expect.stringContaining('{"shop": "north","n": 12345678901234567890, "s": "a\\n  <b>"}'), ""]);

  await dashboard.getByRole("button", { name: "Redrive matching" }).click();
  const dialog = dashboard.getByRole("dialog");
  const command = await (await commandIn(dialog)).innerText();
  expect(command).toContain("--payload-contains north");
  // The dialog counts with a dry run, and a queue has one at a time.
  const redrive = dialog.getByRole("button", { name: "Redrive 1 task" });
  await expect(redrive).toBeEnabled();
  await run(`${command} --dry-run`);
  await redrive.click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("Finished: 1 task redriven");
  await expect.poll(dead).toEqual([{ shop: "south" }]);
});

/** Goal: "all that match" means the tasks of the search, not those of its queue. */
test("cancel all tasks that a search finds", async ({ dashboard, cluster }) => {
  const tasks = Array.from({ length: 70 }, (_, at) => ({ command: "test.sizes", payload: { large: at < 55 } }));
  await call(cluster.url, TOKENS.admin, "v1/codeq/tasks/batch", { tasks });
  await open(dashboard, cluster.url, "tasks?command=test.sizes&payloadField=large:true", "Tasks");
  await dashboard.getByRole("checkbox", { name: "Select all tasks of this page" }).check();
  await dashboard.getByRole("button", { name: "Select all that match the filter" }).click();
  await dashboard.getByRole("button", { name: "Cancel", exact: true }).click();
  await expect(dashboard.getByRole("button", { name: "Cancel 55 tasks" })).toBeVisible();
});

/** Goal: the badge "Retrying" has a tab with exactly its tasks. */
test("list the tasks that wait for a retry", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.again", payload: 1, retry: { policy: "fixed", baseSeconds: 600 } });
  await work(cluster, "test.again", { error: "busy" });
  await create(cluster, { command: "test.again", payload: 2, delaySeconds: 600 });
  await open(dashboard, cluster.url, "tasks?command=test.again&state=DELAYED", "Tasks");
  const rows = dashboard.getByRole("row", { name: /test.again/ });
  await expect(rows).toHaveCount(2);
  await dashboard.getByRole("button", { name: "Retrying" }).click();
  await expect(rows).toHaveText([/Retrying/]);
});

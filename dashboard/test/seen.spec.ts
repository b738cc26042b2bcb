/** An action applies to what the user has seen, while other clients change it. */
import type { Locator, Page } from "@playwright/test";

import type { Schedule, Task, TaskPage } from "../src/types";
import { TOKENS } from "./support/cluster.ts";
import { create, expect, open, run, send, test, work } from "./support/dashboard.ts";
import { claim } from "./support/worker.ts";

const button = (within: Page | Locator, name: string): Locator => within.getByRole("button", { name, exact: true });

async function selectAll(page: Page): Promise<void> {
  await page
    .getByRole("checkbox", { name: /^Select task/ })
    .first()
    .check();
  await button(page, "Select all that match the filter").click();
}

const BULKS = [
  { page: "queues/", opener: "Purge", verb: "Delete", state: "READY" },
  { page: "tasks?command=", opener: "Cancel", verb: "Cancel", state: "READY" },
  { page: "dead?command=", opener: "Delete matching", verb: "Delete", state: "DEAD" },
  { page: "dead?command=", opener: "Redrive matching", verb: "Redrive", state: "DEAD" },
];

/** Goal: the confirmed count is an upper bound. A producer adds tasks from the count until the operation has finished. */
for (const [at, { page, opener, verb, state }] of BULKS.entries()) {
  test(`${opener} beside a running producer`, async ({ dashboard, cluster }) => {
    const command = `test.busy${at}`;
    const produce = async (priority: number): Promise<string> => {
      const id = await create(cluster, { command, payload: 1, maxAttempts: 1, priority });
      if (state === "DEAD") await work(cluster, command, { error: "no route" });
      return id;
    };
    const listed = async (): Promise<string[]> => {
      const { tasks } = await send<TaskPage>(
        cluster,
        TOKENS.admin,
        `tasks?command=${command}&state=${state}&limit=200`,
      );
      return tasks.map((task) => task.id).sort();
    };
    for (let number = 0; number < 7; number += 1) await produce(0);
    await expect.poll(listed).toHaveLength(7);
    await dashboard.goto(`${cluster.url}/ui/${page}${command}`);
    if (verb === "Cancel") await selectAll(dashboard);
    await button(dashboard, opener).click();
    const dialog = dashboard.getByRole("dialog");
    await expect(dialog).toContainText(`Tenant: acme · Queue: ${command}`);
    await expect(dialog).toContainText("7 tasks match");

    // With their priority, the worker claims the newer tasks before redriven ones.
    const newer = [await produce(9)];
    if (verb === "Delete") {
      await dialog.getByLabel(/to confirm/).press("Enter");
      await expect(button(dialog, "Start now")).toBeHidden();
      await dialog.getByLabel(/to confirm/).fill(state === "DEAD" ? "purge" : command);
    }
    await button(dialog, `${verb} 7 tasks`).click();
    while (!(await dialog.innerText()).includes("Finished") && newer.length < 150) {
      newer.push(await produce(9));
      await dashboard.waitForTimeout(50);
    }
    await expect(dialog).toContainText("Finished: 7 tasks");
    await expect.poll(listed).toEqual(newer.sort());

    await open(dashboard, cluster.url, "operations", "Operations");
    await expect(dashboard.getByRole("row", { name: `Queue: ${command}` })).toHaveCount(1);
  });
}

/** Goal: a selection may hold finished tasks, and all matches include those that wait in a batch. Nothing starts by accident. */
test("cancel ready, completed and waiting tasks", async ({ dashboard, cluster }) => {
  const command = "test.mixed";
  await create(cluster, { command, payload: 1 });
  await work(cluster, command, { result: 1 });
  const tasks = [
    { name: "first", command, payload: 1 },
    { command, payload: 2, dependsOn: ["first"] },
  ];
  await send(cluster, TOKENS.admin, "batches", { tasks });
  await open(dashboard, cluster.url, `tasks?command=${command}`, "Tasks");
  await expect(dashboard.getByRole("row", { name: command })).toHaveText([/Ready/, /Completed/, /Waiting/]);
  await dashboard.getByRole("checkbox", { name: "Select all tasks of this page" }).check();
  await button(dashboard, "Cancel").click();
  const dialog = dashboard.getByRole("dialog");
  await expect(dialog).toContainText("Cancel the ready ones of 2 selected tasks");
  await button(dialog, "Cancel 1 task").dblclick();
  await expect(dialog).toContainText("Starts in");
  await dashboard.keyboard.press("Escape");
  await expect(dashboard.getByText("You have withdrawn the operation")).toBeVisible();

  await selectAll(dashboard);
  await button(dashboard, "Cancel").click();
  await button(dialog, "Cancel 2 tasks").click();
  await button(dialog, "Start now").click();
  await expect(dialog).toContainText("Finished: 2 tasks cancelled");

  await open(dashboard, cluster.url, "tasks", "Tasks");
  await selectAll(dashboard);
  await button(dashboard, "Cancel").click();
  await expect(dialog).toContainText(/All queues · State: waiting, delayed, ready and leased.*\d+ tasks? match/);
});

/** Saves `label` as `value` after another client's `change`, which the form refuses, and again in the current version. */
async function editDuring(page: Page, change: () => Promise<unknown>, label: string, value: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  const field = dialog.getByLabel(label);
  await page.getByRole("button", { name: /^Edit/ }).click();
  await field.fill(value);
  await change();
  await button(dialog, "Save").click();
  await expect(dialog.getByRole("alert")).toBeInViewport();
  await button(dialog, "Load the current version").click();
  await expect(field).not.toHaveValue(value);
  await field.fill(value);
  await button(dialog, "Save").click();
  await expect(dialog).toBeHidden();
}

/** Goal: no form undoes the change of another client, or creates a deleted schedule again. */
test("concurrent edits", async ({ dashboard, cluster }) => {
  const command = "test.contested";
  const path = `tasks/${await create(cluster, { command, payload: "old" })}`;
  await open(dashboard, cluster.url, path, command);
  await editDuring(dashboard, () => send(cluster, TOKENS.admin, path, { payload: "new" }, "PATCH"), "Priority", "7");
  expect(await send<Task>(cluster, TOKENS.admin, path)).toMatchObject({ payload: "new", priority: 7 });

  await open(dashboard, cluster.url, `queues/${command}`, command);
  const limit = (): Promise<unknown> =>
    send(cluster, TOKENS.admin, `admin/topics/${command}`, { limits: { maxPending: 40 } }, "PATCH");
  await editDuring(dashboard, limit, "First delay", "1h");
  await expect(dashboard.getByRole("region", { name: "Rules" })).toContainText("Longest delay1h");
  await expect(dashboard.getByRole("region", { name: "Limits" })).toContainText("1 of 40");

  const schedule = `schedules/${command}/yearly`;
  const set = (payload: string): Promise<unknown> =>
    send(cluster, TOKENS.admin, schedule, { cron: "@yearly", task: { payload } }, "PUT");
  await set("old");
  await open(dashboard, cluster.url, schedule, "yearly");
  await editDuring(dashboard, () => set("new"), "Priority", "7");
  expect((await send<Schedule>(cluster, TOKENS.admin, schedule)).task).toEqual({ payload: "new", priority: 7 });

  await button(dashboard, "Edit").click();
  await expect(dashboard.getByRole("dialog")).toBeVisible();
  await run(`codeq schedule delete ${command} yearly --tenant acme --endpoints ${cluster.url}`);
  await button(dashboard, "Save").click();
  await expect(dashboard.getByRole("dialog")).toContainText("The schedule was deleted");
  await dashboard.keyboard.press("Escape");
  await expect(button(dashboard, "Run now")).toBeHidden();
});

/** Goal: a failed task gets a correct payload before it runs again, and a purged one has no buttons. */
test("correct a failed task, and purge it", async ({ dashboard, cluster }) => {
  const command = "test.corrected";
  const id = await create(cluster, { command, payload: "wrong" });
  await (
    await claim(cluster, command, "web-1:31")
  )("result", { status: "FAILED", error: "no such order" });
  await open(dashboard, cluster.url, `tasks/${id}`, `${command} Failed`);
  await button(dashboard, "Edit").click();
  await dashboard.getByLabel("Payload (JSON)").fill('"right"');
  await button(dashboard, "Save and redrive").click();
  await expect(dashboard.getByRole("main")).toContainText(/count from zero again.*"right"/s);
  await send(cluster, TOKENS.admin, `queues/${command}/purge?tenant=acme`, { confirm: command });
  await expect(dashboard.getByRole("heading", { name: "Task not found" })).toBeVisible();
});

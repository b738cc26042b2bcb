import { commandIn, create, expect, open, run, test, work } from "./support/dashboard.ts";

/** Goal: a user creates a task in the browser and sees a worker complete it, without loading the page again. */
test("create a task and watch it complete @quick", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "tasks", "Tasks");
  await dashboard.getByRole("button", { name: "New task" }).click();
  const form = dashboard.getByRole("dialog", { name: "New task" });
  await form.getByLabel("Queue").fill("test.greet");
  // A number that JavaScript cannot hold keeps its digits.
  await form.getByLabel("Payload (JSON)").fill('{"name":"<b>Ada</b>","id":12345678901234567890}');
  await form.getByRole("button", { name: "Create" }).click();

  await expect(dashboard.getByRole("heading", { level: 1, name: "test.greet Ready" })).toBeVisible();
  await expect(dashboard.getByRole("region", { name: "Payload", exact: true })).toContainText(
    '"id": 12345678901234567890',
  );
  await expect(dashboard.getByRole("region", { name: "Payload", exact: true })).toContainText('"name": "<b>Ada</b>"');
  await work(cluster, "test.greet", { result: { greeting: "Hello, Ada!" } });
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.greet Completed" })).toBeVisible();
  await expect(dashboard.getByRole("region", { name: "Result", exact: true })).toContainText("Hello, Ada!");
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText("sync-1 completed it");
});

/** Goal: a dead letter shows its error, is redriven by a bulk operation, and completes. */
test("find a dead letter by its error and redrive it @quick", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.relay", payload: 1, maxAttempts: 1 });
  await work(cluster, "test.relay", { error: "connection refused by relay 7" });
  await open(dashboard, cluster.url, "dead?command=test.relay", "Dead letters");
  const row = dashboard.getByRole("row", { name: /connection refused by relay/ });
  await expect(row).toContainText("test.relay");
  await row.getByRole("button", { name: "Redrive" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByRole("button", { name: "Redrive 1 task" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("Finished: 1 task redriven");
  await dialog.getByRole("button", { name: "Close" }).last().click();
  await expect(dashboard.getByRole("heading", { name: "No dead letter matches" })).toBeVisible();
  await work(cluster, "test.relay", { result: 2 });

  await dashboard.getByRole("link", { name: "Operations" }).click();
  await expect(dashboard.getByRole("row", { name: /Redrive dead letters/ }).first()).toContainText("1 task redriven");
});

/** Goal: one click on a waiting task runs it now, and a cancelled task says why. */
test("run a delayed task now, cancel it, clone it", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.later", payload: { a: 1 }, delaySeconds: 3600 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.later");
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText(/Becomes ready in \d+ min/);
  await dashboard.getByRole("button", { name: "Run now" }).click();
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.later Ready" })).toBeVisible();

  await dashboard.getByRole("button", { name: "Cancel" }).click();
  await dashboard.getByLabel("Reason").fill("ordered twice");
  await dashboard.getByRole("button", { name: "Cancel the task" }).click();
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText("ordered twice");

  await dashboard.getByRole("button", { name: "Clone" }).click();
  await expect(dashboard.getByLabel("Payload (JSON)")).toHaveValue('{"a":1}');
  await dashboard.getByRole("button", { name: "Create", exact: true }).click();
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.later Ready" })).toBeVisible();
  expect(dashboard.url()).not.toContain(id);
});

/** Goal: a task says why it waits, shows its rare properties, leads to others with its label, and can be changed. */
test("labels, keys and changes of a waiting task", async ({ dashboard, cluster }) => {
  const task = { command: "test.rare", payload: { a: 1 }, orderingKey: "order-7", fairnessKey: "acme" };
  const more = { labels: { region: "eu" }, expiresInSeconds: 7200, attemptTimeoutSeconds: 90 };
  const id = await create(cluster, { ...task, ...more, retry: { policy: "fixed", baseSeconds: 30 } });
  await create(cluster, { command: "test.rare", payload: 2 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.rare");
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText(
    "No worker has asked for tasks of this queue in the last hour",
  );
  const details = dashboard.getByRole("region", { name: "Details" });
  for (const text of ["order-7", "acme", "Longest attempt1m30s", "fixed, from 30s", "in 1 h"])
    await expect(details).toContainText(text);

  await dashboard.getByRole("button", { name: "Edit" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Payload (JSON)").fill('{"a":12345678901234567890}');
  await dialog.getByLabel("Priority").fill("9");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(details).toContainText("Priority9");
  await expect(dashboard.getByRole("region", { name: "Payload", exact: true })).toContainText("12345678901234567890");

  await details.getByRole("link", { name: "region:eu" }).click();
  await expect(dashboard).toHaveURL(/label=region%3Aeu/);
  await expect(dashboard.getByRole("row", { name: /test.rare/ })).toHaveCount(1);
});

/** Goal: filters live in the address, and some or all matching tasks can be cancelled at once. */
test("filter tasks and cancel all that match", async ({ dashboard, cluster }) => {
  for (let number = 0; number < 3; number += 1)
    await create(cluster, { command: "test.many", payload: number, priority: number });
  await open(dashboard, cluster.url, "tasks", "Tasks");
  await dashboard.getByLabel("Queue").fill("test.many");
  await dashboard.getByRole("button", { name: "More filters" }).click();
  await dashboard.getByLabel("Priority").fill("1-9");
  await expect(dashboard).toHaveURL(/command=test.many.*priority=1-9/);
  await dashboard.reload();
  await expect(dashboard.getByRole("checkbox", { name: /^Select task/ })).toHaveCount(2);

  await dashboard.getByRole("checkbox", { name: "Select all tasks of this page" }).check();
  await dashboard
    .getByRole("region", { name: "Selected tasks" })
    .getByRole("button", { name: "Cancel", exact: true })
    .click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByRole("button", { name: "Cancel 2 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("2 tasks cancelled");
});

/** Goal: selected tasks run at once, or are deleted. */
test("retry and delete selected tasks", async ({ dashboard, cluster }) => {
  for (const payload of [1, 2]) await create(cluster, { command: "test.chosen", payload, delaySeconds: 3600 });
  await open(dashboard, cluster.url, "tasks?command=test.chosen", "Tasks");
  const all = dashboard.getByRole("checkbox", { name: "Select all tasks of this page" });
  const selected = dashboard.getByRole("region", { name: "Selected tasks" });
  await expect(dashboard.getByRole("row", { name: /test.chosen.*Delayed/ })).toHaveCount(2);
  await all.check();
  await selected.getByRole("button", { name: "Run now" }).click();
  await expect(dashboard.getByRole("row", { name: /test.chosen.*Ready/ })).toHaveCount(2);

  await all.check();
  await selected.getByRole("button", { name: "Delete" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel(/to confirm/).fill("test.chosen");
  await dialog.getByRole("button", { name: "Delete 2 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("2 tasks deleted");
});

/** Goal: "Run now" takes all delayed tasks that match, beyond the page. */
test("run all matching tasks now", async ({ dashboard, cluster }) => {
  const task = { command: "test.outage", payload: 1, delaySeconds: 3600 };
  await Promise.all(Array.from({ length: 51 }, () => create(cluster, task)));
  await expect(async () => {
    await open(dashboard, cluster.url, "tasks?command=test.outage", "Tasks");
    expect(await dashboard.getByRole("link", { name: "Next page" }).count()).toBe(1);
  }).toPass();
  await dashboard.getByRole("checkbox", { name: "Select all tasks of this page" }).check();
  await dashboard.getByRole("button", { name: "Select all that match the filter" }).click();
  await dashboard.getByRole("button", { name: "Run now" }).click();
  const dialog = dashboard.getByRole("dialog");
  await expect(dialog).toContainText("51 tasks match");
  expect(await run(`${await (await commandIn(dialog)).innerText()} --dry-run --field changed`)).toBe("51\n");
  await dialog.getByRole("button", { name: "Run 51 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("Finished: 51 tasks made ready");
});

/** Goal: a list without tasks shows the first one without a click. */
test("an empty list shows its first task", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "tasks?command=test.first", "Tasks");
  await expect(dashboard.getByRole("heading", { name: "No task matches" })).toBeVisible();
  await create(cluster, { command: "test.first", payload: 1 });
  await expect(dashboard.getByRole("row", { name: /test.first/ })).toBeVisible();
});

/** Goal: the box at the top finds tasks, queues and workers, by keyboard alone. */
test("jump to a task by its id", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.keyed", payload: 1 });
  await open(dashboard, cluster.url, "", "Overview");
  await dashboard.keyboard.press("/");
  await dashboard.keyboard.type(id);
  await expect(dashboard.getByRole("option")).toHaveCount(1);
  await dashboard.keyboard.press("Enter");
  await expect(dashboard).toHaveURL(new RegExp(id));
  await dashboard.keyboard.press("/");
  await dashboard.keyboard.type("keyed");
  await expect(dashboard.getByRole("option", { name: /test.keyed/ })).toBeVisible();
  await dashboard.keyboard.press("Enter");
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.keyed" })).toBeFocused();
});

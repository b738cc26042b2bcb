import { commandIn, create, expect, open, run, test } from "./support/dashboard.ts";

/** Goal: an operator pauses a queue with a reason that everyone sees, and resumes it. */
test("pause and resume a queue", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "queues?search=test.pau", "Queues");
  await expect(dashboard.getByText("0 queues")).toBeVisible();
  await dashboard.getByRole("button", { name: "Show all queues" }).click();
  await expect(dashboard.getByLabel("Name contains")).toHaveValue("");
  await dashboard.getByLabel("Name contains").fill("test.pau");
  await expect(dashboard.getByText("0 queues")).toBeVisible();
  await create(cluster, { command: "test.paused", payload: 1 });
  await expect(dashboard.getByRole("row", { name: /test.paused/ })).toBeVisible();
  await dashboard.getByRole("button", { name: "Pause test.paused" }).click();
  await dashboard.getByLabel("Reason").fill("relay is down");
  await dashboard.getByRole("button", { name: "Pause", exact: true }).click();
  await expect(dashboard.getByRole("row", { name: /test.paused/ })).toContainText("Paused");

  await dashboard.getByRole("link", { name: "test.paused" }).click();
  await expect(dashboard.getByText("relay is down")).toBeVisible();
  await dashboard.getByRole("button", { name: "Resume" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Resume" }).click();
  await expect(dashboard.getByText("relay is down")).toBeHidden();
});

/** Goal: an operator limits a queue, sees how much of the limit is in use, and returns to the settings. */
test("edit the policy of a queue @quick", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.limited", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.limited", "test.limited");
  const rules = dashboard.getByRole("region", { name: "Rules" });
  const limits = dashboard.getByRole("region", { name: "Limits" });
  await expect(limits).toContainText("This queue has no limits");
  await rules.getByRole("button", { name: "Edit policy" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Waiting tasks", { exact: true }).fill("2");
  await dialog.getByLabel("First delay").fill("soon");
  await expect(dialog.getByRole("button", { name: /^Save.*First delay: write a duration/ })).toBeVisible();
  await dialog.getByLabel("First delay").fill("1m30s");
  await dialog.getByLabel("Backoff").selectOption("linear");
  await expect(dialog.getByLabel("Changes")).toContainText("First delay2s → 1m30s");
  await dialog.getByText("Command", { exact: true }).click();
  await expect(dialog.getByLabel("Command", { exact: true })).toContainText(
    "codeq queue policy set test.limited --max-pending 2 --backoff linear --backoff-base 1m30s --tenant acme --endpoints",
  );
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(limits).toContainText("1 of 2");
  await expect(rules).toContainText("1m30s policy");
  await expect(rules).toContainText("15m default");

  // The server holds the limit.
  await create(cluster, { command: "test.limited", payload: 2 });
  await dashboard.getByRole("button", { name: "New task" }).click();
  await dialog.getByRole("button", { name: "Create" }).click();
  await expect(dialog.getByRole("alert")).toContainText("queue_full");
  await dashboard.keyboard.press("Escape");

  await rules.getByRole("button", { name: "Edit policy" }).click();
  await dialog.getByRole("button", { name: "Delete the policy" }).click();
  await dialog.getByRole("button", { name: "Delete", exact: true }).click();
  await expect(limits).toContainText("This queue has no limits");
});

/** Goal: an operator sets rates below one a minute, sees them as limits, and the command removes one again. */
test("slow rates in a policy", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.seldom", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.seldom", "test.seldom");
  const limits = dashboard.getByRole("region", { name: "Limits" });
  const dialog = dashboard.getByRole("dialog");
  const interval = dialog.getByLabel("Time between claims").first();
  await dashboard.getByRole("button", { name: "Edit policy" }).click();
  await interval.fill("1500ms");
  await expect(dialog.getByRole("button", { name: /^Save.*in whole seconds/ })).toBeVisible();
  await interval.fill("10m");
  await dialog.getByLabel("Claims at once", { exact: true }).fill("2");
  await dialog.getByLabel("Time between claims per key").fill("1d");
  await dialog.getByLabel("Claims at once per key").fill("1");
  await expect(await commandIn(dialog)).toContainText(
    "--claim-interval 10m --claim-burst 2 --claim-interval-per-key 1d --claim-burst-per-key 1",
  );
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(limits).toContainText("Time between claims 10m");
  await expect(limits).not.toContainText("no limits");

  await dashboard.getByRole("button", { name: "Edit policy" }).click();
  await interval.fill("");
  await dialog.getByLabel("Claims at once", { exact: true }).fill("");
  await run(await (await commandIn(dialog)).innerText());
  await open(dashboard, cluster.url, "queues/test.seldom", "test.seldom");
  await expect(limits).toContainText("Time between claims per key 1d");
  await expect(limits).not.toContainText("10m");
});

/** Goal: an error appears at its field, in the words of the form, and a rate needs no burst. */
test("errors of a policy", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.mistaken", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.mistaken", "test.mistaken");
  await expect(dashboard.getByRole("region", { name: "Rules" })).toContainText("until redriven or purged");
  await dashboard.getByRole("button", { name: "Edit policy" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Claims per minute", { exact: true }).fill("600");
  const attempts = dialog.getByLabel(/^Attempts/);
  await attempts.fill("500");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(attempts).toHaveAccessibleDescription(/^“Attempts” must be/);
  await expect(attempts).toBeInViewport();
  await attempts.fill("5");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(dashboard.getByRole("region", { name: "Limits" })).toContainText("Claims at once 10");
});

/** Goal: numbers change while one looks, without a new request of the page. */
test("the list of queues is live", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.live", payload: 1 });
  await open(dashboard, cluster.url, "queues?search=test.live", "Queues");
  const ready = dashboard
    .getByRole("row", { name: /test.live/ })
    .getByRole("cell")
    .nth(3);
  await expect(ready).toHaveText("1");
  await create(cluster, { command: "test.live", payload: 2 });
  await expect(ready).toHaveText("2");
});

import { TOKENS } from "./support/cluster.ts";
import { create, expect, open, test, work } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

/** Goal: a user creates a schedule in the browser, sees its next runs in both time zones, runs it, changes it and deletes it. */
test("a schedule from its creation to its end @quick", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "schedules", "Schedules");
  await dashboard.getByRole("button", { name: "New schedule" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Queue").fill("test.report");
  await dialog.getByLabel("Name").fill("nightly");
  await dialog.getByLabel("Cron expression").fill("30 2 * * 1-5");
  await expect(dialog).toContainText("At 02:30, Monday through Friday");
  await dialog.getByLabel("Time zone").fill("Berlin");
  await dialog.getByRole("button", { name: "Create" }).click();
  await expect(dialog.getByLabel("Time zone")).toHaveAccessibleDescription(/^Unknown time zone "Berlin"/);
  await dialog.getByLabel("Time zone").fill("Asia/Tokyo");
  await dialog.getByLabel("Payload (JSON)").fill('{"id":12345678901234567890}');
  await dialog.getByText("Command", { exact: true }).click();
  await expect(dialog.getByLabel("Command", { exact: true })).toContainText(
    "codeq schedule set test.report nightly '{\"id\":12345678901234567890}' --cron '30 2 * * 1-5' --time-zone Asia/Tokyo",
  );
  await dialog.getByRole("button", { name: "Create" }).click();

  await expect(dashboard.getByRole("heading", { level: 1, name: "nightly" })).toBeVisible();
  const runs = dashboard.getByRole("region", { name: "Next runs", exact: true }).getByRole("row");
  await expect(runs).toHaveCount(6);
  await expect(runs.nth(1)).toContainText(/ 02:30.* 17:30/);
  await expect(dashboard.getByRole("region", { name: "Task of each run" })).toContainText("12345678901234567890");

  await dashboard.getByRole("button", { name: "Run now" }).click();
  await dialog.getByRole("button", { name: "Create a task" }).click();
  await expect(dashboard.getByRole("heading", { level: 1, name: "test.report Ready" })).toBeVisible();
  await work(cluster, "test.report", { result: 1 });
  await dashboard.getByRole("region", { name: "Details" }).getByRole("link", { name: "nightly" }).click();
  const latest = dashboard.getByRole("region", { name: "Latest runs", exact: true });
  await expect(latest.getByRole("row", { name: /Completed/ })).toBeVisible();

  await dashboard.getByRole("button", { name: "Edit" }).click();
  await dialog.getByRole("button", { name: "Interval" }).click();
  await dialog.getByLabel("Time between two runs").fill("often");
  await expect(dialog.getByRole("button", { name: /^Save.*Write an interval/ })).toBeVisible();
  await dialog.getByLabel("Time between two runs").fill("12h");
  await dialog.getByRole("button", { name: "Skip the run" }).click();
  await dialog.getByLabel("End", { exact: true }).fill("2020-01-01T00:00:00Z");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText(
    /Every 12 h.*no further run/,
  );
  await expect(dashboard.getByRole("region", { name: "Details" })).toContainText("Overlapping runs");
  await expect(dashboard.getByRole("region", { name: "Task of each run" })).toContainText("12345678901234567890");

  await dashboard.getByRole("button", { name: "Delete" }).click();
  await dialog.getByRole("button", { name: "Delete" }).click();
  await expect(dashboard.getByRole("heading", { level: 1, name: "Schedules" })).toBeVisible();
  await expect(dashboard.getByRole("row", { name: /email.digest/ })).toBeVisible();
  await expect(dashboard.getByRole("row", { name: /nightly/ })).toHaveCount(0);
});

/** Goal: the page of a queue shows what creates its tasks, and a paused schedule says so and has no next run. */
test("pause the schedule of a queue", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.pulse", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.pulse", "test.pulse");
  const panel = dashboard.getByRole("region", { name: "Schedules", exact: true });
  await expect(panel).toContainText("No schedule creates tasks in this queue");
  await panel.getByRole("button", { name: "New schedule" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Name").fill("each-second");
  await dialog.getByRole("button", { name: "Interval" }).click();
  await dialog.getByLabel("Time between two runs").fill("1s");
  await dialog.getByRole("button", { name: "Create" }).click();
  const latest = dashboard.getByRole("region", { name: "Latest runs", exact: true });
  await expect(latest.getByRole("row", { name: /Ready/ }).first()).toBeVisible();

  await dashboard.getByRole("link", { name: "test.pulse", exact: true }).click();
  await panel.getByRole("button", { name: "Pause each-second" }).click();
  await dialog.getByRole("button", { name: "Pause" }).click();
  await expect(panel.getByRole("row", { name: /each-second Paused/ })).toBeVisible();

  // A new schedule does not replace one with the same name.
  await panel.getByRole("button", { name: "New schedule" }).click();
  await dialog.getByLabel("Name").fill("each-second");
  await dialog.getByLabel("Cron expression").fill("@daily");
  await dialog.getByRole("button", { name: "Create" }).click();
  await expect(dialog.getByLabel(/^Name/)).toHaveAccessibleDescription(/exists/);
});

/** Goal: the form creates a schedule that starts batches, and its runs have the states of their batches. */
test("a schedule that starts batches", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.etl", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.etl", "test.etl");
  await dashboard.getByRole("button", { name: "New schedule" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Name").fill("etl");
  await dialog.getByRole("button", { name: "Interval" }).click();
  await dialog.getByLabel("Time between two runs").fill("1s");
  await dialog.getByRole("button", { name: "A batch" }).click();
  await dialog.getByRole("button", { name: "Skip the run" }).click();
  await expect(dialog).toContainText("While the batch of the last run has not ended");
  await dialog.getByRole("button", { name: "Create" }).click();
  const latest = dashboard.getByRole("region", { name: "Latest runs", exact: true });
  await latest
    .getByRole("row", { name: /etl Running/ })
    .getByRole("link")
    .click();
  await expect(dashboard).toHaveURL(/\/batches\//);
});

/** Goal: a user who wants to stop a declared schedule learns that its owner would restore it, and pauses it. */
test("a declared schedule offers a pause in place of its deletion @quick", async ({ dashboard, cluster }) => {
  const schedules = [{ command: "test.declared", name: "sweep", cron: "0 0 1 1 *", task: { payload: 1 } }];
  await call(cluster.url, TOKENS.admin, "v1/codeq/schedule-owners/shop", { schedules }, undefined, "PUT");
  await open(dashboard, cluster.url, "schedules/test.declared/sweep", "sweep");
  const state = dashboard.getByRole("region", { name: "State" });
  await expect(state).toContainText("The program shop declares it");
  await dashboard.getByRole("button", { name: "Delete" }).click();
  const dialog = dashboard.getByRole("dialog");
  await expect(dialog).toContainText("shop declares this schedule, and undoes the deletion");
  await dialog.getByRole("button", { name: "Pause instead" }).click();
  await dialog.getByRole("button", { name: "Pause", exact: true }).click();
  await expect(state).toContainText("It is paused");
  await call(cluster.url, TOKENS.admin, "v1/codeq/schedule-owners/shop", { schedules: [] }, undefined, "PUT");
});

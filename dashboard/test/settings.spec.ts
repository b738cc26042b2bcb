import { create, expect, open, test } from "./support/dashboard.ts";

/** Goal: the theme and the form of times stay chosen on other pages. */
test("choose the theme and the form of times", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "settings", "Settings");
  await dashboard.getByRole("button", { name: "Dark", exact: true }).click();
  await dashboard.getByRole("button", { name: "UTC", exact: true }).click();
  await open(dashboard, cluster.url, "tasks", "Tasks");
  await expect(dashboard.locator("html")).toHaveCSS("color-scheme", "dark");
  await expect(dashboard.getByRole("row").nth(1)).toContainText(/\d\d:\d\d:\d\d/);
});

/** Goal: an operator of the cluster sees the queues of another tenant instead of their own. */
test("act in another tenant", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "settings", "Settings");
  await dashboard.getByRole("button", { name: "Change", exact: true }).click();
  await dashboard.getByRole("dialog").getByLabel("Name of a tenant").fill("globex");
  await dashboard.getByRole("dialog").getByRole("button", { name: "Open" }).click();
  await expect(dashboard.getByRole("region", { name: "About" })).toContainText("globex");
  await dashboard.getByRole("link", { name: "Queues", exact: true }).click();
  await expect(dashboard.getByRole("heading", { name: /^No queues/ })).toBeVisible();
  await dashboard.getByRole("button", { name: "Tenant globex" }).click();
  await dashboard.getByRole("link", { name: /^All tenants/ }).click();
  await expect(dashboard.getByRole("row", { name: /email.welcome/ })).toContainText("acme");
});

/** Goal: a paused page says since when, and catches up when it is resumed. */
test("pause and resume updates", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.frozen", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.frozen", "test.frozen");
  await dashboard.getByRole("button", { name: "Pause updates" }).click();
  await expect(dashboard.getByText(/^Paused at/)).toBeVisible();
  await create(cluster, { command: "test.frozen", payload: 2 });
  await dashboard.getByRole("button", { name: "Resume updates" }).click();
  await expect(dashboard.getByRole("link", { name: /^Ready 2/ })).toBeVisible();
});

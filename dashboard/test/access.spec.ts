import { PAGES, axe, create, expect, open, test, work } from "./support/dashboard.ts";

/** Goal: axe finds nothing on any page, in light and dark, with data. */
for (const colorScheme of ["light", "dark"] as const) {
  test(`axe reports nothing in ${colorScheme} @quick`, async ({ dashboard, cluster }) => {
    await create(cluster, { command: "test.axe", payload: 1, maxAttempts: 1 });
    await work(cluster, "test.axe", { error: "a reason" });
    await dashboard.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    for (const { path, heading } of PAGES) {
      await open(dashboard, cluster.url, path, heading);
      expect.soft(await axe(dashboard), path).toEqual([]);
    }
  });
}

/** Goal: the same on a phone and with forced colours, where pages change their shape. */
test("axe reports nothing at 320 pixels and with forced colours", async ({ dashboard, cluster }) => {
  await dashboard.emulateMedia({ forcedColors: "active" });
  await dashboard.setViewportSize({ width: 320, height: 640 });
  for (const { path, heading } of PAGES) {
    await open(dashboard, cluster.url, path, heading);
    expect.soft(await axe(dashboard), path).toEqual([]);
  }
});

/** Goal: no page scrolls sideways at 320 pixels, which is also 1280 pixels at 400 % zoom, nor with letters of twice the size. */
test("nothing is cut off on a phone and with large letters @quick", async ({ dashboard, cluster }) => {
  const command = `test.${"long_name_".repeat(12)}x`;
  const id = await create(cluster, { command, payload: "x".repeat(500) });
  const own = [`queues/${command}`, `tasks/${id}`].map((path) => ({ path, heading: command }));
  const settled = expect.configure({ soft: true });
  const overhang = (): Promise<number> =>
    dashboard.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
  for (const { path, heading } of [...PAGES, ...own]) {
    await dashboard.setViewportSize({ width: 320, height: 640 });
    await open(dashboard, cluster.url, path, heading);
    await settled.poll(overhang, `${path} at 320 pixels`).toBe(0);
    await dashboard.setViewportSize({ width: 1280, height: 900 });
    await dashboard.evaluate(() => (document.documentElement.style.fontSize = "200%"));
    await settled.poll(overhang, `${path} with large letters`).toBe(0);
  }
});

/** Goal: everything works without a mouse, and the focus is where one expects it. */
test("move through the pages by keyboard", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "", "Overview");
  await dashboard.keyboard.press("Tab");
  await expect(dashboard.getByRole("button", { name: "Skip to the content" })).toBeFocused();
  await dashboard.keyboard.press("Enter");
  await expect(dashboard.getByRole("heading", { level: 1 })).toBeFocused();
  await dashboard.keyboard.press("c");
  await expect(dashboard.getByRole("heading", { level: 1, name: "Cluster" })).toBeFocused();

  const button = dashboard.getByRole("button", { name: "Write checkpoints" });
  await button.focus();
  await dashboard.keyboard.press("Enter");
  await expect(dashboard.getByRole("dialog")).toBeVisible();
  await dashboard.keyboard.press("Escape");
  await expect(button).toBeFocused();

  await dashboard.keyboard.press("?");
  await expect(dashboard.getByRole("dialog", { name: "Keyboard shortcuts" })).toBeVisible();
});

/** Goal: text of strangers stays text. */
test("markup in names, errors and payloads is shown as text", async ({ dashboard, cluster }) => {
  const hostile = '<img src=x onerror=alert(1)>\u202e"}';
  const id = await create(cluster, {
    command: "test.hostile",
    payload: { [hostile]: hostile },
    maxAttempts: 1,
    idempotencyKey: "<script>alert(1)</script>",
  });
  await work(cluster, "test.hostile", { error: hostile });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.hostile");
  await expect(dashboard.getByText("<script>alert(1)</script>")).toBeVisible();
  await open(dashboard, cluster.url, "dead?command=test.hostile", "Dead letters");
  await expect(dashboard.getByRole("link", { name: /<img src=x/ })).toBeVisible();
  await expect(dashboard.locator("main img")).toHaveCount(0);
});

import { readFileSync } from "node:fs";

import { axe, commandIn, create, expect, open, run, test } from "./support/dashboard.ts";
import { claim } from "./support/worker.ts";

const MARKUP = "<img src=x onerror=alert(1)>";

/** Goal: each attempt shows its own process, error and log, and a running one grows without a reload, also on a phone. */
test("attempts with their errors, logs and progress", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.logged", payload: 1 });
  const first = await claim(cluster, "test.logged", "web-1:11");
  await first("logs", { text: `first try ${MARKUP}\n${"wide ".repeat(100)}\n` });
  await first("nack", {
    reason: "no card",
    errorType: "KeyError",
    errorStack: "Traceback:\n  job.py",
    delaySeconds: 1,
  });
  const second = await claim(cluster, "test.logged", "web-2:22");

  await dashboard.setViewportSize({ width: 390, height: 800 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.logged");
  const [one, two] = [1, 2].map((number) => dashboard.getByRole("listitem", { name: `Attempt ${number}` }));
  if (one === undefined || two === undefined) throw new Error("two attempts");
  await expect(one).toContainText("Failedon web-1:11");
  await expect(one.getByRole("group", { name: "Stack trace" })).toHaveText("Traceback:\n  job.py");
  await expect(one.getByRole("group", { name: "Log" })).toContainText(`first try ${MARKUP}`);
  await expect(two).toContainText("Runningon web-2:22");

  await second("logs", { text: "step 1\n" });
  await expect(two.getByRole("group", { name: "Log" })).toHaveText("step 1");
  await second("logs", { text: "step 2\n", offset: 2055 });
  await second("heartbeat", { progress: 40, progressText: "page 4" });
  await expect(two).toContainText(/2 KiB not kept.*bytes are missing.*step 2/s);
  await expect(two.getByRole("progressbar")).toHaveAttribute("value", "40");
  await expect(dashboard.locator("main img")).toHaveCount(0);
  expect(await dashboard.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(390);
  expect(await axe(dashboard)).toEqual([]);
  await dashboard.getByText("As a command").click();
  expect(await run(await dashboard.getByLabel("Show its logs with codeq").innerText())).toContain("step 2");
  await second("result", { status: "COMPLETED", result: {} });
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText(
    /completed it .* on web-2:22/,
  );
});

/** Goal: the page names the attempts that it does not list at first, and the logs that the server has dropped. */
test("many attempts", async ({ dashboard, cluster }) => {
  const retry = { policy: "fixed", baseSeconds: 0.01 };
  const id = await create(cluster, { command: "test.often", payload: 1, maxAttempts: 7, retry });
  for (let attempt = 1; attempt <= 7; attempt += 1) {
    const report = await claim(cluster, "test.often", "web-1:12");
    await report("logs", { text: "a line\n".repeat(2000) });
    await report("nack", { reason: `failure ${attempt}` });
  }
  await open(dashboard, cluster.url, `tasks/${id}`, "test.often");
  await expect(dashboard.getByRole("region", { name: "State", exact: true })).toContainText(
    /All 7 attempts failed, the last one \S.* on web-1:12/,
  );
  const attempts = dashboard.getByRole("region", { name: "Attempts" });
  await expect(attempts).toContainText("earlier logs are not kept");
  await expect(attempts.getByRole("listitem")).toHaveCount(5);
  await attempts.getByRole("button", { name: "Show 2 earlier attempts" }).click();
  await expect(attempts.getByRole("listitem").last()).toContainText("failure 1");
});

/** Goal: a stored artifact downloads unchanged, and only web addresses become links. */
test("download an artifact", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.files", payload: 1 });
  const artifacts = [
    { name: "out/page.html", contentBase64: btoa(MARKUP), contentType: "text/html" },
    { name: "video.mp4", url: "https://files.example.com/video.mp4" },
    { name: "raw.bin", url: "s3://bucket/raw.bin" },
  ];
  await (
    await claim(cluster, "test.files", "web-1:13")
  )("result", { status: "COMPLETED", result: {}, artifacts });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.files");
  const panel = dashboard.getByRole("region", { name: "Artifacts" });
  await expect(panel.getByRole("link")).toHaveText(["out/page.html", "video.mp4"]);
  await expect(panel).toContainText("s3://bucket/raw.bin");
  const saved = dashboard.waitForEvent("download");
  await panel.getByRole("link", { name: "out/page.html" }).click();
  expect((await saved).suggestedFilename()).toBe("page.html");
  expect(readFileSync(await (await saved).path(), "utf8")).toBe(MARKUP);
});

/** Goal: processes with one token have a row each, with what they run, and one of them can be drained alone. */
test("see and drain worker processes", async ({ dashboard, cluster }) => {
  for (const payload of [1, 2, 3, 4, 5]) await create(cluster, { command: "test.held", payload });
  const report = await claim(cluster, "test.held", "web-7:71");
  for (let held = 0; held < 4; held += 1) await claim(cluster, "test.held", "web-8:81");
  await open(dashboard, cluster.url, "workers?command=test.held", "Workers");
  const [one, other] = [
    dashboard.getByRole("row", { name: /web-7:71/ }),
    dashboard.getByRole("row", { name: /web-8:81/ }),
  ];
  await expect(one).toContainText(/host web-7, worker sync-1codeq-python\/0.7.0.*Busy.*1 of 8.*test.held …/);

  await one.getByRole("button", { name: "Drain" }).click();
  const dialog = dashboard.getByRole("dialog");
  await expect(await commandIn(dialog)).toContainText("codeq worker drain web-7:71 --tenant acme --endpoints");
  await dialog.getByRole("button", { name: "Drain" }).click();
  await expect(one).toContainText("Draining");
  await report("result", { status: "COMPLETED", result: {} });
  await expect(one).toContainText("Drained");

  await expect(other).toContainText("Busy");
  await other.getByRole("link", { name: "1 more task" }).click();
  await expect(dashboard.getByRole("row", { name: /on web-8:81/ })).toHaveCount(4);
});

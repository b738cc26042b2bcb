import { readFileSync, readdirSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { gzipSync } from "node:zlib";

import { Cluster, TOKENS } from "./support/cluster.ts";
import { create, expect, open, signIn, test, watch } from "./support/dashboard.ts";
import { proxy } from "./support/proxy.ts";
import { expectTimely } from "./support/time.ts";

const PREFIX = "/tools/queue";

/** Longer than the time between two requests of the page of a queue. */
const SLOW_MS = 3000;

/** Goal: one signs in with a token, comes back to the same page, and signs out. */
test("sign in and out @quick", async ({ page, cluster }) => {
  await page.goto(`${cluster.url}/ui/tasks?state=DEAD`);
  await page.getByLabel("Token").fill("not the token");
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByRole("alert")).toContainText("invalid_credentials");
  await page.getByLabel("Token").fill(TOKENS.admin);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("heading", { level: 1, name: "Tasks" })).toBeVisible();
  await expect(page.getByRole("button", { name: "Dead", pressed: true })).toBeVisible();
  await page.route(/logout/, (route) => route.abort(), { times: 1 });
  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByText("does not answer")).toBeVisible();
  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(page.getByLabel("Token")).toBeVisible();
});

/** Goal: behind a proxy under a path, every request stays below it, also the stream and files that load later. */
test("works under a sub-path", async ({ page, context, cluster }) => {
  const front = await proxy(cluster.url, PREFIX);
  const mistakes = watch(page, [`${front.url}/`]);
  await signIn(context, front.url, TOKENS.admin);
  await open(page, front.url, "queues/email.welcome", "email.welcome");
  await expect(page.getByText(/^Live/)).toBeVisible();
  await page.getByRole("link", { name: "Overview", exact: true }).click();
  await expect(page.locator("canvas").first()).toBeVisible();
  expect(mistakes()).toEqual([]);
  await front.stop();
});

/** Goal: where a proxy holds the stream back, the page says that it polls, and its numbers still change. */
test("polls where streams do not arrive", async ({ page, context, cluster }) => {
  const front = await proxy(cluster.url, PREFIX, true);
  await signIn(context, front.url, TOKENS.admin);
  await create(cluster, { command: "test.polled", payload: 1 });
  await open(page, front.url, "queues/test.polled", "test.polled");
  await expect(page.getByText("Polling")).toBeVisible();
  await create(cluster, { command: "test.polled", payload: 2 });
  await expect(page.getByRole("link", { name: /^Ready 2/ })).toBeVisible();
  await front.stop();
});

/** Goal: a server with codeQ's settings returns payloads as strings, and the pages still show them as JSON. */
test("shows JSON payloads of a server with codeQ's settings", async ({ page, context }) => {
  const cluster = await Cluster.start({ nodes: 1, flags: ["--http-dialect", "codeq"] });
  try {
    const id = await create(cluster, { command: "test.strings", payload: { a: 1 } });
    await signIn(context, cluster.url, TOKENS.admin);
    await open(page, cluster.url, `tasks/${id}`, "test.strings");
    await expect(page.getByRole("region", { name: "Payload", exact: true })).toContainText('"a": 1');
  } finally {
    await cluster.stop();
  }
});

/** Goal: a page whose answers take longer than the time between its requests still gets them. */
test("shows slow answers", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.slow", payload: 1 });
  await dashboard.route("**/v1/codeq/queues/test.slow?*", async (route) => {
    await pause(SLOW_MS);
    await route.continue();
  });
  await open(dashboard, cluster.url, "queues/test.slow", "test.slow");
  await expect(dashboard.getByRole("link", { name: /^Ready 1/ })).toBeVisible();
  await dashboard.unrouteAll({ behavior: "ignoreErrors" });
});

/** Goal: over plain HTTP to another machine, where browsers offer fewer functions, everything works, copying too. */
test("works over plain HTTP under another name", async ({ playwright, cluster }) => {
  const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
  const browser = await playwright.chromium.launch({
    executablePath,
    args: ["--host-resolver-rules=MAP queue.test 127.0.0.1"],
  });
  const page = await browser.newPage();
  const url = `http://queue.test:${cluster.node(0).port}`;
  const mistakes = watch(page, [url]);
  await page.goto(`${url}/ui/workers`);
  await page.getByLabel("Token").fill(TOKENS.admin);
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByText(/^Live/)).toBeVisible();
  expect(await page.evaluate(() => isSecureContext)).toBe(false);
  await page.getByRole("link", { name: "Settings" }).click();
  await page.getByRole("button", { name: "Copy" }).last().click();
  await expect(page.getByText("Copied")).toBeVisible();
  expect(mistakes()).toEqual([]);
  await browser.close();
});

/** Goal: when its node dies, the page keeps the last data, says how old it is, and leads to the other nodes. */
test("survives the loss of its node", async ({ dashboard, cluster }) => {
  const node = cluster.named("node-c");
  await open(dashboard, node.url, "queues", "Queues");
  await expect(dashboard.getByText(/^Live/)).toBeVisible();
  cluster.kill(node.name);
  await expect(dashboard.getByRole("alert")).toContainText("node-c does not answer. You see its data as of");
  await expect(dashboard.getByRole("alert").getByRole("link", { name: "node-a" })).toBeVisible();
  await expect(dashboard.getByRole("row", { name: /email.welcome/ })).toBeVisible();
  await cluster.restart(node.name);
  await expect(dashboard.getByText(/^Live/)).toBeVisible();
});

const FILES_MAX = 150 * 1024;
const PAINT_MAX_MS = 1000;

/** Goal: all scripts and styles together stay small, and the first paint comes within a second. */
test("stays small and fast @quick", async ({ dashboard, cluster }) => {
  const folder = new URL("../dist/assets/", import.meta.url);
  const sizes = readdirSync(folder).map((name) => gzipSync(readFileSync(new URL(name, folder))).length);
  expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(FILES_MAX);

  const paints: number[] = [];
  for (let round = 0; round < 3; round += 1) {
    await open(dashboard, cluster.url, "", "Overview");
    paints.push(
      await dashboard.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime ?? Infinity),
    );
  }
  expectTimely(Math.min(...paints) < PAINT_MAX_MS, `first paints after ${paints.join(", ")} ms`);
});

/**
 * `npm run shots`: pictures of every page in both themes, at the widths of a laptop and a phone, for somebody to look at after a change.
 * Start `npm run demo` first, with the same `PORT`, and let it run for a while. `npm run shots -- queues task` takes only some pages.
 */
import { mkdirSync } from "node:fs";

import { type Page, chromium } from "@playwright/test";

import { TOKENS } from "./support/cluster.ts";
import { PAGES, open, signIn } from "./support/dashboard.ts";
import { serveFiles } from "./support/files.ts";

const url = `http://127.0.0.1:${process.env.PORT ?? "8080"}`;
const folder = process.env.SHOTS ?? "../target/dashboard-shots";
const WIDTHS = [
  { width: 1280, height: 900, deviceScaleFactor: 1 },
  { width: 390, height: 844, deviceScaleFactor: 2 },
];
/** Time for charts to load and for the first figures of the stream. */
const SETTLE_MS = 2500;

/** Opens a task that has failed at least once. */
async function openTask(page: Page): Promise<void> {
  await open(page, url, "tasks?state=DEAD", "Tasks");
  await page.getByRole("row").nth(1).getByRole("link").click();
  await page.getByRole("region", { name: "History" }).waitFor();
}

async function openBatch(page: Page): Promise<void> {
  await open(page, url, "batches", "Batches");
  await page.getByRole("row").nth(1).getByRole("link").click();
  await page.getByRole("region", { name: "Details" }).waitFor();
}

const chosen = process.argv.slice(2);
const isChosen = (name: string): boolean => chosen.length === 0 || chosen.includes(name);

const PAGE_MAX_MS = 300_000;

mkdirSync(folder, { recursive: true });
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
for (const colorScheme of ["light", "dark"] as const) {
  for (const { deviceScaleFactor, ...viewport } of WIDTHS) {
    const context = await browser.newContext({ viewport, deviceScaleFactor, colorScheme });
    await serveFiles(context);
    await signIn(context, url, TOKENS.admin);
    const page = await context.newPage();
    page.setDefaultTimeout(PAGE_MAX_MS);
    const take = async (name: string): Promise<void> => {
      await page.waitForTimeout(SETTLE_MS);
      await page.screenshot({
        path: `${folder}/${name}-${colorScheme}-${viewport.width}.png`,
        fullPage: viewport.width < 600,
      });
    };
    for (const { path, heading } of PAGES) {
      const name = path === "" ? "overview" : path.replaceAll("/", "-");
      if (!isChosen(name)) continue;
      await open(page, url, path, heading);
      await take(name);
    }
    if (isChosen("task")) {
      await openTask(page);
      await take("task");
    }
    if (isChosen("batch")) {
      await openBatch(page);
      await take("batch");
    }
    await context.close();
  }
}
await browser.close();

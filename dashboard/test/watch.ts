/** Keeps the overview, the queues and the tasks of a server open, until a signal ends it. `cargo xtask bench` measures what that costs. */
import { writeFile } from "node:fs/promises";
import { setPriority } from "node:os";
import { setTimeout } from "node:timers/promises";

import { chromium } from "@playwright/test";

/** Browsers run on other machines than the server. With the lowest priority, this one takes no processor from it. */
const LOWEST = 19;
/** Time in which a new browser finishes its own start, which would count as a cost of the dashboards. */
const SETTLE_MS = 8000;

setPriority(LOWEST);
const server = await chromium.launchServer({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
// Linux can share the processor between sessions first, and the browser has its own. Other systems have no such file.
await writeFile(`/proc/${server.process().pid}/autogroup`, String(LOWEST)).catch(() => undefined);
const browser = await chromium.connect(server.wsEndpoint());
for (const path of ["", "queues", "tasks"]) {
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  await page.goto(`${process.argv[2] ?? "http://127.0.0.1:8080"}/ui/${path}`);
  await page.getByText(/^Live/).waitFor();
  // Even with the lowest priority, drawing takes a twentieth of two cores. The page sends the same requests without it.
  await page.evaluate(() => (document.body.style.display = "none"));
}
await setTimeout(SETTLE_MS);
console.log("open");

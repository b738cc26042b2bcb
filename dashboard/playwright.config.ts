import { defineConfig } from "@playwright/test";

import { LONGEST_MS } from "./test/support/cluster.ts";

/** The browser of the system. Playwright's own is not needed. */
const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";

export default defineConfig({
  testDir: "test",
  outputDir: "test-results",
  // One cluster serves all tests, and the machine may be busy with other checks.
  workers: 1,
  timeout: 5 * LONGEST_MS,
  expect: { timeout: LONGEST_MS },
  reporter: process.env.CI === undefined ? "list" : "dot",
  use: {
    actionTimeout: LONGEST_MS,
    navigationTimeout: LONGEST_MS,
    viewport: { width: 1280, height: 900 },
    launchOptions: { executablePath },
    screenshot: "only-on-failure",
  },
});

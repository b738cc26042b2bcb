import type { Locator, Page } from "@playwright/test";

import { courseOf, ratesOf } from "../src/activity";
import type { Chart, ChartPoint } from "../src/types";
import { Cluster, TOKENS } from "./support/cluster.ts";
import { axe, create, expect, open, signIn, test, work } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

const HOUR_MS = 3_600_000;
const INTERVAL_MS = 4 * HOUR_MS;
const NOW = Date.parse("2026-03-31T10:00:00Z");

function point(time: string, failedAttempts: number, observedMs = INTERVAL_MS): ChartPoint {
  const counts = { created: 0, claimed: 0, completed: 0, failed: 0, dead: 0, cancelled: 0, expired: 0 };
  return { at: Date.parse(time), observedMs, ...counts, failedAttempts };
}

/** The chart of a node that was stopped for most of a month. */
const MONTH: Chart = {
  node: "node-a",
  from: NOW - 30 * 24 * HOUR_MS,
  to: NOW,
  intervalMs: INTERVAL_MS,
  points: [
    { ...point("2026-03-02T04:00:00Z", 1), backlog: { ready: 55_000, delayed: 3, retrying: 2, leased: 1 } },
    point("2026-03-02T08:00:00Z", 0),
    point("2026-03-31T10:00:00Z", 6, 2 * HOUR_MS),
  ],
  total: point("2026-03-31T10:00:00Z", 7),
  saved: true,
};

const chartOf = (page: Page, title: string): Locator =>
  page.getByRole("figure").filter({ has: page.getByRole("heading", { name: title }) });

/** Goal: a rate refers to the time that the node observed, has a unit in which it is readable, and ends at a gap. */
test("rates of a chart @quick", () => {
  const shown = (...points: ChartPoint[]): string[] => {
    const { of, format } = ratesOf(courseOf({ ...MONTH, points }), ["failedAttempts"]);
    return of("failedAttempts").map(format);
  };
  expect(shown(...MONTH.points)).toEqual(["0.25/h", "0/h", "–", "3/h"]);
  expect(shown(point("2026-03-31T08:00:00Z", 480))).toEqual(["2/min"]);
  const [busy, begun] = [point("2026-03-31T08:00:00Z", 14_400), point("2026-03-31T10:00:00Z", 9, 1000)];
  expect([shown(busy, begun), shown(begun)]).toEqual([["1/s"], ["9/s"]]);
});

/** Goal: the charts of a queue count its failed attempts, also retried ones, in every range and after a restart. */
test("charts count failed attempts and survive a restart", async ({ page, context }) => {
  const cluster = await Cluster.start({ nodes: 1 });
  try {
    // A node counts from its first sample on.
    const observed = async (): Promise<number | undefined> =>
      (await call<Chart>(cluster.url, TOKENS.admin, "v1/codeq/overview/chart"))?.total.observedMs;
    await expect.poll(observed).toBeGreaterThan(0);
    const retry = { policy: "fixed", baseSeconds: 0.01 };
    await create(cluster, { command: "mail", payload: 1, retry });
    for (const outcome of [{ error: "busy" }, { error: "busy" }, { result: {} }]) await work(cluster, "mail", outcome);
    await create(cluster, { command: "sms", payload: 1, maxAttempts: 1 });
    await work(cluster, "sms", { error: "no such number" });

    await signIn(context, cluster.url, TOKENS.admin);
    const failures = chartOf(page, "Failures");
    await open(page, cluster.url, "", "Overview");
    await expect(failures).toContainText("3 failed attempts, 1 dead letter in 15 min");
    await expect(page.getByRole("link", { name: /^Ready/ })).toContainText("in 0 queues");
    await create(cluster, { command: "unclaimed", payload: 1 });
    await page.reload();
    await expect(page.getByRole("region", { name: "Busiest queues" })).toContainText("unclaimed");
    await open(page, cluster.url, "queues/mail", "mail");
    await expect(chartOf(page, "Throughput")).toContainText("1 task created, 1 completed in 15 min");
    for (const title of ["Waiting time", "Run time"])
      await expect(chartOf(page, title)).toContainText("95 % took at most");
    const ranges = { "15 min": "10 s", "1 h": "1 min", "24 h": "10 min", "7 d": "1 h", "30 d": "4 h" };
    for (const [name, interval] of Object.entries(ranges)) {
      await page.getByRole("group", { name: "Range" }).getByRole("button", { name, exact: true }).click();
      await expect(failures).toContainText(`2 failed attempts, 0 dead letters in ${name}`);
      await expect(page.getByRole("region", { name: "Charts" })).toContainText(`Each point covers ${interval}.`);
    }

    cluster.node(0).process.kill("SIGTERM");
    await cluster.restart("node-a");
    await page.reload();
    await expect(failures).toContainText("2 failed attempts, 0 dead letters in 30 d");
    await expect(failures.locator("canvas")).toBeVisible();
    await expect(page.getByRole("region", { name: "Charts" })).not.toContainText(/restart|missing/);
    await open(page, cluster.url, "?range=7d", "Overview");
    await expect(failures).toContainText("3 failed attempts, 1 dead letter in 7 d");
  } finally {
    await cluster.stop();
  }
});

test.describe(() => {
  test.use({ timezoneId: "Europe/Lisbon" });

  /** Goal: a long range names days, shows gaps, and says which data the node has lost or would lose, also on a phone. */
  test("a chart of 30 days with missing data", async ({ dashboard, cluster }) => {
    const missing = { until: Date.parse("2026-03-02T00:00:00Z"), reason: "bytes", limit: 8 * 1024 * 1024 };
    await dashboard.route(/\/chart\?range=30d/, (route) =>
      route.fulfill({ json: { ...MONTH, missing, saved: false } }),
    );
    await dashboard.setViewportSize({ width: 390, height: 800 });
    await open(dashboard, cluster.url, "queues/email.welcome?range=30d", "email.welcome");
    const charts = dashboard.getByRole("region", { name: "Charts" });
    await expect(charts).toContainText(/Data before 2026-03-02 00:00:00 is missing: .* limit of 8 MiB/);
    await expect(charts).toContainText("a restart loses them");

    const failures = chartOf(dashboard, "Failures");
    await expect(failures.locator("canvas")).toBeVisible();
    await failures.getByRole("slider").press("Home");
    await expect(failures.getByRole("slider")).toHaveAttribute("aria-valuetext", /^Mar 2, 04:00: attempts 0.25\/h/);
    await failures.getByRole("button", { name: "Table" }).click();
    await expect(failures.getByRole("row")).toHaveText([
      /^Time/,
      /^Mar 31, 11:003\/h/,
      "Mar 2, 12:00––––",
      /^Mar 2, 08:000\/h/,
      /^Mar 2, 04:000.25\/h/,
    ]);
    const backlog = chartOf(dashboard, "Backlog");
    await backlog.getByRole("button", { name: "Table" }).click();
    await expect(backlog.getByRole("row")).toContainText(["08:00––––", "04:0055,000321"]);
    expect(await dashboard.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(390);
    expect(await axe(dashboard)).toEqual([]);
  });
});

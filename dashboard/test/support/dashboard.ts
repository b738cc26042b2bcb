/** The browser tests' view of the product: a cluster with tasks, and pages that fail on what a user would not see. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";

import { type BrowserContext, type Locator, type Page, test as base, expect } from "@playwright/test";

import { BINARY, Cluster, LONGEST_MS, TOKENS } from "./cluster.ts";
import { serveFiles } from "./files.ts";
import { call, fill } from "./traffic.ts";

interface Own {
  /** A page that is signed in as an administrator of the tenant and the cluster. */
  dashboard: Page;
}

interface Shared {
  cluster: Cluster;
}

export const test = base.extend<Own, Shared>({
  context: async ({ context }, use) => {
    await serveFiles(context);
    await use(context);
  },
  cluster: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads the dependencies from this pattern.
    async ({}, use) => {
      const cluster = await Cluster.start();
      await fill(cluster.url, 60);
      await use(cluster);
      await cluster.stop();
    },
    { scope: "worker", timeout: 5 * LONGEST_MS },
  ],
  dashboard: async ({ context, page, cluster }, use) => {
    await signIn(context, cluster.url, TOKENS.admin);
    const mistakes = watch(
      page,
      cluster.nodes.map((node) => `${node.url}/`),
    );
    await use(page);
    expect(mistakes()).toEqual([]);
  },
});

export { expect };

/** Signs in without the form. */
export async function signIn(context: BrowserContext, url: string, token: string): Promise<void> {
  const answer = await context.request.post(`${url}/ui/login`, {
    headers: { "X-Codeq-UI": "1", Origin: new URL(url).origin },
    data: { token },
  });
  expect(answer.status(), await answer.text()).toBe(200);
}

/** Collects what must not happen on any page: errors, violations of the policy, requests outside `roots`. */
export function watch(page: Page, roots: readonly string[]): () => string[] {
  const mistakes: string[] = [];
  page.on("console", (message) => {
    // A refused request is logged by the browser and shown by the page.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
      mistakes.push(message.text());
  });
  page.on("pageerror", (error) => mistakes.push(error.message));
  page.on("request", (request) => {
    const isOurs = [...roots, "blob:"].some((root) => request.url().startsWith(root));
    if (!isOurs) mistakes.push(`request to ${request.url()}`);
  });
  return () => mistakes;
}

/** Claims a task of a queue as a worker, and reports its outcome. */
export async function work(
  cluster: Cluster,
  queue: string,
  outcome: { result: unknown } | { error: string; details?: { errorType: string; errorStack: string } },
): Promise<void> {
  const token = TOKENS.worker("sync-1");
  interface Claimed {
    id: string;
    leaseToken: string;
  }
  const task = await call<Claimed>(cluster.url, token, "v1/codeq/tasks/claim", { commands: [queue], waitSeconds: 20 });
  if (task === undefined) throw new Error(`no task of ${queue} to claim`);
  const { leaseToken } = task;
  const report =
    "result" in outcome
      ? { status: "COMPLETED", result: outcome.result, leaseToken }
      : { reason: outcome.error, ...outcome.details, leaseToken };
  await call(cluster.url, token, `v1/codeq/tasks/${task.id}/${"result" in outcome ? "result" : "nack"}`, report);
}

/** Sends a request that must succeed. */
export async function send<T>(
  cluster: Cluster,
  token: string,
  path: string,
  body?: object,
  method?: string,
): Promise<T> {
  const answer = await call<T>(cluster.url, token, `v1/codeq/${path}`, body, undefined, method);
  if (answer === undefined) throw new Error(`the server refused ${path}`);
  return answer;
}

/** Creates a task and returns its id. */
export async function create(cluster: Cluster, task: object): Promise<string> {
  return (await send<{ id: string }>(cluster, TOKENS.admin, "tasks", task)).id;
}

/** Opens the command of a dialog. */
export async function commandIn(dialog: Locator): Promise<Locator> {
  await dialog.getByText("Command", { exact: true }).click();
  return dialog.getByLabel("Command", { exact: true });
}

/** Runs a `codeq` command that a page shows, as an administrator, and returns its output. */
export async function run(command: string): Promise<string> {
  const env = { ...process.env, PROGRAM: BINARY, CODEQ_TOKEN: TOKENS.admin };
  return (await promisify(execFile)("sh", ["-ec", command.replace(/^codeq/, '"$PROGRAM"')], { env })).stdout;
}

const AXE = readFileSync(new URL("../../node_modules/axe-core/axe.min.js", import.meta.url), "utf8");

/** What axe finds, with the elements. The policy blocks added scripts, not the debugger. */
export async function axe(page: Page): Promise<string[]> {
  await page.evaluate(AXE);
  return page.evaluate(async () => {
    interface Found {
      violations: { id: string; nodes: { html: string; failureSummary: string }[] }[];
    }
    const { axe: checker } = globalThis as unknown as {
      axe: { run: (root: Document, options: object) => Promise<Found> };
    };
    const { violations } = await checker.run(document, {
      runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"],
    });
    return violations.flatMap((violation) =>
      violation.nodes.map((node) => `${violation.id}: ${node.html.slice(0, 200)} ${node.failureSummary}`),
    );
  });
}

/** All pages, and the heading that shows that a page is there. */
export const PAGES = [
  { path: "", heading: "Overview" },
  { path: "queues", heading: "Queues" },
  { path: "queues/email.welcome", heading: "email.welcome" },
  { path: "tasks", heading: "Tasks" },
  { path: "batches", heading: "Batches" },
  { path: "dead", heading: "Dead letters" },
  { path: "schedules", heading: "Schedules" },
  { path: "schedules/email.digest/weekly", heading: "weekly" },
  { path: "workers", heading: "Workers" },
  { path: "operations", heading: "Operations" },
  { path: "webhooks", heading: "Webhooks" },
  { path: "usage", heading: "Usage" },
  { path: "cluster", heading: "Cluster" },
  { path: "elections", heading: "Elections" },
  { path: "settings", heading: "Settings" },
] as const;

/** Opens a page and waits until its data is there. */
export async function open(page: Page, url: string, path: string, heading: string): Promise<void> {
  await page.goto(`${url}/ui/${path}`);
  await page.getByRole("heading", { level: 1, name: heading }).waitFor();
  await expect(page.getByRole("status", { name: "Loading" })).toHaveCount(0);
}

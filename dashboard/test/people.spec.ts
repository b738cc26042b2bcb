/** What people with other tokens than an administrator's see. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { Page } from "@playwright/test";

import type { Batch, Task } from "../src/types";
import { Cluster, TOKENS } from "./support/cluster.ts";
import { PAGES, axe, commandIn, create, expect, open, run, send, signIn, test } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";
import { claim } from "./support/worker.ts";

/** Collects the requests that the server refuses. A page must know what its token allows. */
function refusals(page: Page): string[] {
  const refused: string[] = [];
  page.on("response", (response) => {
    if (response.status() >= 400) refused.push(`${response.status()} ${response.url()}`);
  });
  return refused;
}

/** Goal: read-only people see every page, and grey buttons with the reason. Only a viewer sees payloads and logs. */
for (const role of ["viewer", "observer"] as const) {
  test(`a token with the role ${role} reads and changes nothing`, async ({ page, context, cluster }) => {
    const command = `test.${role}`;
    const id = await create(cluster, { command, payload: "secret payload", maxAttempts: 1 });
    const report = await claim(cluster, command, "web-1:21");
    await report("logs", { text: "secret log\n" });
    await report("nack", { reason: "secret error" });
    await send(cluster, TOKENS.admin, `admin/topics/${command}`, { limits: { maxPending: 40 } }, "PATCH");
    await signIn(context, cluster.url, TOKENS[role]);
    const refused = refusals(page);
    for (const { path, heading } of PAGES) await open(page, cluster.url, path, heading);
    await open(page, cluster.url, `queues/${command}`, command);
    await expect(page.getByRole("region", { name: "Limits" })).toContainText("0 of 40");

    await open(page, cluster.url, `tasks/${id}`, command);
    await expect(page.getByRole("listitem", { name: "Attempt 1" })).toContainText("web-1:21");
    for (const name of ["Redrive", "Edit", "Cancel", "Clone"])
      await expect(page.getByRole("button", { name: new RegExp(`^${name} \\(Not allowed: .*read`) })).toBeDisabled();
    const main = page.getByRole("main");
    if (role === "viewer") await expect(main).toContainText(/secret error.*secret log.*secret payload/s);
    else {
      await expect(main).toContainText("Your token does not show payloads");
      await expect(main).not.toContainText("secret");
      await open(page, cluster.url, "dead", "Dead letters");
      await expect(page.getByRole("row", { name: command })).toContainText("Hidden error");
      for (const label of ["Payload contains", "Error contains"]) await expect(page.getByLabel(label)).toBeDisabled();
      await expect(page.getByRole("button", { name: /^Export \(Not allowed/ })).toBeDisabled();
    }
    await expect(page.getByRole("navigation", { name: "Pages" })).toContainText("Read-only");
    expect(await axe(page)).toEqual([]);
    expect(refused).toEqual([]);
  });
}

/** The buttons on the page of a queue that work with each generated token, and whether it reads operations and webhooks. */
const GENERATED = {
  worker: { buttons: [], inspects: false },
  producer: { buttons: ["New task"], inspects: false },
  application: { buttons: ["New task", "Pause"], inspects: true },
  admin: { buttons: ["New task", "Pause", "Purge", "Edit policy"], inspects: true },
};

/** Goal: each token of `codeq credentials create` is offered what it may do, and no page sends a request that is refused. */
test("each generated token on each page", async ({ page, context }) => {
  const folder = mkdtempSync(join(tmpdir(), "codeq-credentials-"));
  await run(`codeq credentials create --tenant acme --out ${folder}`);
  const tokenOf = (role: string): string => readFileSync(join(folder, `${role}.token`), "utf8").trim();
  const cluster = await Cluster.start({ nodes: 1, isOpen: true, flags: ["--config", join(folder, "codeq.yaml")] });
  try {
    await page.goto(`${cluster.url}/ui/`);
    await page.getByLabel("Token").fill(tokenOf("metrics"));
    await page.keyboard.press("Enter");
    await expect(page.getByRole("alert")).toContainText("cluster role metrics");

    const [admin, task] = [tokenOf("admin"), { command: "email.welcome", payload: 1, maxAttempts: 1 }];
    const { id } = await send<Task>(cluster, admin, "tasks", task);
    const { leaseToken } = await send<Task>(cluster, tokenOf("worker"), "tasks/claim", { commands: [task.command] });
    await send(cluster, tokenOf("worker"), `tasks/${id}/nack`, { leaseToken, reason: "no route" });
    const { batchId } = await send<Batch>(cluster, admin, "batches", { name: "import", tasks: [task] });
    await send(cluster, admin, "schedules/email.digest/weekly", { cron: "@weekly", task: { payload: 1 } }, "PUT");
    const own = [
      { path: `tasks/${id}`, heading: task.command },
      { path: `batches/${batchId}`, heading: "import" },
    ];
    const refused = refusals(page);
    for (const [role, { buttons, inspects }] of Object.entries(GENERATED)) {
      await signIn(context, cluster.url, tokenOf(role));
      for (const { path, heading } of [...PAGES, ...own]) {
        await open(page, cluster.url, path, heading);
        const isHidden = !inspects && ["operations", "webhooks"].includes(path);
        await expect(page.getByText("Your token has no access"), `${role} ${path}`).toHaveCount(Number(isHidden));
      }
      await open(page, cluster.url, `queues/${task.command}`, task.command);
      const name = /^(New task|Pause|Purge|Edit policy)/;
      await expect(page.getByRole("main").getByRole("button", { name, disabled: false })).toHaveText(buttons);
      await expect(page.getByRole("link", { name: /^(Operations|Webhooks)$/ })).toHaveCount(inspects ? 2 : 0);
      expect(refused, role).toEqual([]);
    }
  } finally {
    await cluster.stop();
    rmSync(folder, { recursive: true });
  }
});

/** Goal: an operator without a tenant sees the tasks of all tenants, or a choice of tenants, and can act in one. */
test("an operator sees all tenants", async ({ page, context, cluster }) => {
  const command = "test.everywhere";
  const id = await create(cluster, { command, payload: 1, maxAttempts: 1 });
  await (
    await claim(cluster, command, "web-1:22")
  )("nack", { reason: "no route" });
  await call(cluster.url, TOKENS.operator, "v1/codeq/tasks?tenant=initech", { command, payload: 2 });
  await signIn(context, cluster.url, TOKENS.operator);
  const refused = refusals(page);
  for (const { path, heading } of PAGES.filter((one) => !one.path.includes("/"))) {
    await open(page, cluster.url, path, heading);
    await expect(page.getByRole("heading", { name: /^No (?!elections)/ })).toHaveCount(0);
    expect.soft(await axe(page), path).toEqual([]);
  }
  const rows = page.getByRole("row", { name: command });
  await open(page, cluster.url, `queues?prefix=${command}`, "Queues");
  await expect(rows).toHaveText([/acme/, /initech/]);
  await open(page, cluster.url, `tasks?command=${command}`, "Tasks");
  await expect(rows).toHaveText([/initech/, /acme/]);
  await rows.first().getByRole("rowheader").getByRole("link").click();
  await expect(page.getByRole("heading", { level: 1, name: `${command} Ready` })).toBeVisible();
  await page.goBack();
  await expect(rows).toHaveCount(2);
  await open(page, cluster.url, `tasks/${id}`, `${command} Dead`);

  await open(page, cluster.url, "schedules", "Schedules");
  await page.getByRole("list", { name: "Tenants" }).getByRole("link", { name: "acme" }).click();
  await expect(page.getByRole("row", { name: /weekly/ })).toBeVisible();

  await open(page, cluster.url, `dead?command=${command}`, "Dead letters");
  await expect(page.getByRole("button", { name: /^Redrive matching.*choose one tenant/ })).toBeDisabled();
  await rows.getByRole("link", { name: "acme" }).click();
  await page.getByRole("button", { name: "Redrive matching", exact: true }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("1 task matches");
  const text = await (await commandIn(dialog)).innerText();
  expect(text).toContain("--tenant acme");
  await run(text);
  expect(refused).toEqual([]);
});

/** Goal: a token that may read only the cluster learns that, instead of seeing empty lists. */
test("a token without access is told so", async ({ page, context, cluster }) => {
  await signIn(context, cluster.url, TOKENS.clusterViewer);
  for (const [path, heading] of [
    ["tasks", "Tasks"],
    ["dead", "Dead letters"],
    ["workers", "Workers"],
  ] as const) {
    await open(page, cluster.url, path, heading);
    await expect(page.getByRole("heading", { name: "Your token has no access to this page" })).toBeVisible();
  }
  await open(page, cluster.url, "cluster", "Cluster");
  const button = page.getByRole("button", { name: /^Write checkpoints \(Not allowed: / });
  await expect(button).not.toContainText("invalid");
});

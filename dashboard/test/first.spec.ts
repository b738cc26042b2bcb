import { execFile } from "node:child_process";
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";

import { BINARY, Cluster } from "./support/cluster.ts";
import { PAGES, axe, expect, open, test } from "./support/dashboard.ts";

const run = promisify(execFile);

/** Goal: on a new server, the pages say what they are for, and the commands that they show work. */
test("the commands of empty pages work @quick", async ({ page }) => {
  const cluster = await Cluster.start({ nodes: 1, isOpen: true });
  const folder = mkdtempSync(join(tmpdir(), "codeq-commands-"));
  symlinkSync(resolve(BINARY), join(folder, "codeq"));
  try {
    const commands = new Set<string>();
    for (const { path, heading } of PAGES.filter((one) => !one.path.includes("/"))) {
      await open(page, cluster.url, path, heading);
      expect.soft(await axe(page), path).toEqual([]);
      for (const text of await page.locator(".command code").allTextContents()) commands.add(text);
    }
    // It would start a cluster on ports that may be in use.
    commands.delete("codeq dev --nodes 3");
    const [workers, others] = [true, false].map((isWorker) =>
      [...commands].filter((command) => command.includes("worker run") === isWorker),
    );
    expect(workers?.length).toBeGreaterThan(0);
    expect(others?.length).toBeGreaterThan(3);
    const env = { ...process.env, PATH: `${folder}:${process.env.PATH ?? ""}` };
    for (const command of others ?? []) await run("sh", ["-ec", command], { env });
    // A worker runs until somebody stops it, or until it has done what it was asked for.
    for (const command of workers ?? [])
      await run("sh", ["-ec", command.replace("worker run", "worker run --tasks 1")], { env });
    await open(page, cluster.url, "tasks?state=COMPLETED", "Tasks");
    await expect(page.getByRole("row", { name: /greet/ })).toHaveCount(workers?.length ?? 0);
  } finally {
    await cluster.stop();
    rmSync(folder, { recursive: true });
  }
});

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

import type { Locator, Page } from "@playwright/test";

import { BINARY, Cluster, TOKENS } from "./support/cluster.ts";
import { create, expect, open, run, signIn, test } from "./support/dashboard.ts";

const card = (page: Page, name: string): Locator => page.getByRole("region", { name, exact: true });

/** Goal: a button moves the leadership, and the page shows the new leader. */
test("transfer leadership by button @quick", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "cluster", "Cluster");
  const follower = await followerIn(dashboard);
  await follower.getByRole("button", { name: "Make leader" }).click();
  await dashboard.getByRole("button", { name: "Transfer leadership" }).click();
  await expect(follower.getByText("Leader", { exact: true })).toBeVisible();
});

/** Goal: a drain applies only to the node that it names. The card shows it until the operator makes the node lead again. */
test("drain the leader", async ({ dashboard, cluster }) => {
  const former = await leaderOf(cluster.url);
  const leader = cluster.nodes.find(({ name }) => name !== former)?.name ?? "";
  await open(dashboard, cluster.url, "cluster", "Cluster");
  const dialog = dashboard.getByRole("dialog");
  await card(dashboard, former).getByRole("button", { name: "Drain" }).click();
  await run(`codeq leader transfer ${leader} --endpoints ${cluster.url}`);
  await dialog.getByRole("button", { name: "Drain" }).click();
  await expect(dialog.getByRole("alert")).toContainText("does not lead");
  expect(await leaderOf(cluster.url)).toBe(leader);
  await dashboard.keyboard.press("Escape");

  const node = card(dashboard, leader);
  await node.getByRole("button", { name: "Drain" }).click();
  await dialog.getByRole("button", { name: "Drain" }).click();
  await expect(dashboard.getByText(`${leader} leads no shard. You can stop it now`)).toBeVisible();
  await expect(node).toContainText(/Drained.*does not lead for \d+ min/);
  await node.getByRole("button", { name: "Make leader" }).click();
  await dashboard.getByRole("button", { name: "Transfer leadership" }).click();
  await expect(node.getByText("Leader", { exact: true })).toBeVisible();
  await expect(node).not.toContainText("Drained");
});

/** Goal: unsafe changes are disabled with the arithmetic, safe ones work. */
test("demote and promote a member", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "cluster", "Cluster");
  const node = await followerIn(dashboard);
  await node.getByRole("button", { name: "Demote" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Demote" }).click();
  await expect(node.getByText("Learner", { exact: true })).toBeVisible();
  await node.getByRole("button", { name: "Promote" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Promote" }).click();
  await expect(node.getByText("Learner", { exact: true })).toBeHidden();
  await dashboard.getByRole("button", { name: "Write checkpoints" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Write checkpoints" }).click();
  await expect(dashboard.getByText("All members have written their checkpoints")).toBeVisible();
});

/** Goal: the command line accepts the backup that the browser has saved. */
test("download a backup", async ({ dashboard, cluster }) => {
  await open(dashboard, cluster.url, "cluster", "Cluster");
  const saved = dashboard.waitForEvent("download");
  await dashboard.getByRole("link", { name: "Download a backup" }).click();
  const path = await (await saved).path();
  expect(() => execFileSync(BINARY, ["snapshot", "verify", path])).not.toThrow();
});

/** Goal: a member is removed after its name was typed. It cannot return, so the test has a cluster of its own. */
test("remove a member", async ({ page, context }) => {
  const cluster = await Cluster.start();
  try {
    await signIn(context, cluster.url, TOKENS.admin);
    await open(page, cluster.url, "cluster", "Cluster");
    const node = card(page, "node-c");
    await node.getByRole("button", { name: "Remove" }).click();
    await page.getByLabel(/to confirm/).fill("node-c");
    await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
    await expect(page.getByRole("region", { name: "Health" })).toContainText("2 of 2 voters reachable");
    await expect(node).toHaveCount(0);
  } finally {
    await cluster.stop();
  }
});

/** Goal: an operator who watches the elections while the leader dies sees the whole story without loading the page again. */
test("kill the leader and see the election", async ({ dashboard, cluster }) => {
  const leader = await leaderOf(cluster.url);
  const witness = cluster.nodes.find((node) => node.name !== leader);
  if (witness === undefined) throw new Error("no other node");
  // The cookie holds for all nodes: it does not know ports.
  await open(dashboard, witness.url, "elections", "Elections");
  cluster.kill(leader);
  const summary = dashboard.getByRole("region", { name: "Summary", exact: true });
  await expect(summary).toContainText(`Cause: the connections of leader ${leader} closed`);
  await expect(summary).toContainText("without a leader");
  await expect(dashboard.getByRole("img", { name: new RegExp(`${leader} gone.*won.*ready`) })).toBeVisible();
  await expect(dashboard.getByText(`No data from ${leader}`)).toBeVisible();
  const saved = dashboard.waitForEvent("download");
  await dashboard.getByRole("button", { name: "JSON" }).click();
  expect(readFileSync(await (await saved).path(), "utf8")).toContain("raft.leader.elected");

  await dashboard.getByRole("link", { name: "Cluster", exact: true }).click();
  await expect(dashboard.getByRole("region", { name: "Health" })).toContainText("2 of 3 voters reachable");
  const other = card(dashboard, witness.name);
  await expect(
    other.getByRole("button", { name: /Remove.*Without .* 1 of 2 voters would be reachable; 2 are required/ }),
  ).toBeVisible();
  await expect(card(dashboard, leader)).toContainText("at its last report");
  await dashboard.getByRole("button", { name: "Write checkpoints" }).click();
  await dashboard.getByRole("dialog").getByRole("button", { name: "Write checkpoints" }).click();
  await expect(dashboard.getByRole("dialog")).toContainText(`No checkpoints from ${leader}`);
  await dashboard.keyboard.press("Escape");
  await cluster.restart(leader);
  await expect(dashboard.getByRole("region", { name: "Health" })).toContainText("3 of 3 voters reachable");
});

/** Goal: a node that has lost the others shows its data, says what does not work, and refuses changes with the reason. */
test("a node without a majority", async ({ dashboard, cluster }) => {
  const [first, ...others] = cluster.nodes;
  if (first === undefined) throw new Error("there are no nodes");
  await create(cluster, { command: "test.alone", payload: 1 });
  await open(dashboard, first.url, "queues/test.alone", "test.alone");
  for (const node of others) cluster.kill(node.name);
  await expect(dashboard.getByRole("alert")).toContainText("No leader. You can read the data of this node");
  await dashboard.reload();
  await expect(dashboard.getByRole("link", { name: /^Ready 1/ })).toBeVisible();
  await dashboard.getByRole("link", { name: "Cluster", exact: true }).click();
  await expect(dashboard.getByText("This node has no contact with a majority of the voters")).toBeVisible();
  await expect(dashboard.getByRole("button", { name: /^Make leader.*is not reachable/ }).first()).toBeVisible();
  await expect(dashboard.getByRole("button", { name: "A backup needs a leader" })).toBeDisabled();
  await Promise.all(others.map((node) => cluster.restart(node.name)));
  await expect(dashboard.getByRole("region", { name: "Health" })).toContainText("3 of 3 voters reachable");
  await expect(dashboard.getByRole("alert")).toHaveCount(0);
});

/** The first node that does not lead. */
async function followerIn(page: Page): Promise<Locator> {
  const nodes = page.getByRole("region", { name: /^node-/ });
  const follower = nodes.filter({ has: page.getByRole("button", { name: "Make leader" }) }).first();
  return card(page, (await follower.getAttribute("aria-label")) ?? "");
}

async function leaderOf(url: string): Promise<string> {
  const answer = await fetch(`${url}/cluster/health`);
  expect(answer.status).toBe(200);
  let name = "";
  await expect
    .poll(async () => (name = (await fetch(`${url}/cluster/leader-check`)).headers.get("codeq-leader") ?? ""))
    .not.toBe("");
  return name;
}

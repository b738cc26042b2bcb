import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { BrowserContext, Locator, Page } from "@playwright/test";

import { Cluster, LONGEST_MS } from "./support/cluster.ts";
import { axe, test as base, expect, watch } from "./support/dashboard.ts";
import { API, CLIENTS, CLIENT_SECRET, IdentityProvider } from "./support/identity.ts";
import { proxy } from "./support/proxy.ts";

const ADMIN = { groups: ["everybody", "developers"] };
const VIEWER = { groups: ["everybody", "support"] };
const STRANGER = { groups: ["everybody"] };

/** Starts nodes with the settings in the manual, after `change`. */
async function serve(identity: IdentityProvider, nodes: number, change = (yaml: string) => yaml): Promise<Cluster> {
  const manual = readFileSync(new URL("../../docs/operate/single-sign-on.md", import.meta.url), "utf8");
  const [, yaml = ""] = /```yaml\n(.*?)```/s.exec(manual) ?? [];
  const own = yaml.replaceAll("https://id.example.com", identity.url).replace("${SSO_SECRET}", `"${CLIENT_SECRET}"`);
  const folder = mkdtempSync(join(tmpdir(), "codeq-sso-"));
  const file = join(folder, "codeq.yaml");
  writeFileSync(file, change(own), { mode: 0o600 });
  try {
    // Without the tokens of the other tests. Only a demonstration accepts an issuer without https.
    return await Cluster.start({ nodes, isOpen: true, flags: ["--config", file, "--env", "dev"] });
  } finally {
    rmSync(folder, { recursive: true });
  }
}

interface Shared {
  provider: IdentityProvider;
  nodes: Cluster;
}

const test = base.extend<{ identity: IdentityProvider }, Shared>({
  provider: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads the dependencies from this pattern.
    async ({}, use) => {
      const provider = await IdentityProvider.start();
      provider.register(["http://127.0.0.1"]);
      await use(provider);
      await provider.stop();
    },
    { scope: "worker" },
  ],
  nodes: [
    async ({ provider }, use) => {
      const nodes = await serve(provider, 2);
      await use(nodes);
      await nodes.stop();
    },
    { scope: "worker", timeout: 5 * LONGEST_MS },
  ],
  identity: async ({ provider, nodes }, use) => {
    provider.register(nodes.nodes.map((node) => node.url));
    await use(provider);
  },
});

const heading = (page: Page, name: string): Locator => page.getByRole("heading", { level: 1, name });
const button = (page: Page): Locator => page.getByRole("button", { name: "Sign in with single sign-on" });

async function chooseAccount(page: Page, account: string): Promise<void> {
  await page.getByLabel("Account").fill(account);
  await page.getByRole("button", { name: "Continue" }).click();
}

/** Opens the page of the queues by way of the provider. */
async function signIn(page: Page, url: string, account: string): Promise<void> {
  await page.goto(`${url}/ui/queues`);
  await button(page).click();
  await chooseAccount(page, account);
  await expect(heading(page, "Queues")).toBeVisible();
}

/** Lets the token in the browser's cookie expire. */
async function expire(context: BrowserContext, identity: IdentityProvider): Promise<void> {
  const cookie = (await context.cookies()).find(
    ({ name, path }) => name.startsWith("codeq-") && !path.endsWith("/ui/"),
  );
  if (cookie === undefined) throw new Error("the browser has no token");
  await context.addCookies([{ ...cookie, value: identity.aged(cookie.value) }]);
}

/** Goal: a user signs in at the provider, returns to the page that was asked for, stays signed in on every node, and signs out. */
test("single sign-on: in and out", async ({ page, context, identity, nodes }) => {
  identity.accounts.set("admin", ADMIN);
  const mistakes = watch(page, [identity.url, ...nodes.nodes.map((node) => node.url)]);
  const asked = `${nodes.url}/ui/tasks?state=DEAD`;
  await page.goto(asked);
  await button(page).click();
  await chooseAccount(page, "admin");
  await expect(page.getByText(/^Live/)).toBeVisible();
  await expect(page).toHaveURL(asked);
  await expect(page.getByText("admin@example.com")).toBeVisible();
  const readable = await page.evaluate(() => [document.cookie, sessionStorage.length]);
  expect(readable).toEqual(["", 0]);

  await page.reload();
  await expect(heading(page, "Tasks")).toBeVisible();
  await expire(context, identity);
  await page.goto(`${nodes.node(1).url}/ui/queues`);
  await expect(heading(page, "Queues")).toBeVisible();
  expect(identity.events).toEqual(["authorization_code", "refresh_token"]);

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(button(page)).toBeVisible();
  await expect(page.getByRole("alert")).toHaveCount(0);
  expect(await context.cookies(`${nodes.url}/ui/`)).toEqual([]);
  await expect.poll(() => identity.events).toContain("revoked");
  expect(mistakes()).toEqual([]);
});

/** Goal: behind a proxy with a path, one node starts a sign-in and another finishes it, also with a token that needs several cookies. */
test("single sign-on: behind a proxy that changes the node", async ({ page, context, identity, nodes }) => {
  const front = await proxy(nodes.url, "/tools/queue");
  identity.register([front.url]);
  const others = Array.from({ length: 100 }, () => crypto.randomUUID());
  identity.accounts.set("admin", { groups: [...ADMIN.groups, ...others] });
  await page.goto(`${front.url}/ui/workers`);
  await button(page).click();
  await expect(page.getByLabel("Account")).toBeVisible();
  front.target = nodes.node(1).url;
  await chooseAccount(page, "admin");
  await expect(page.getByText(/^Live/)).toContainText("node-b");
  await expect(page).toHaveURL(`${front.url}/ui/workers`);
  const paths = (await context.cookies(`${front.url}/ui/`)).map((cookie) => cookie.path).sort();
  expect(paths).toEqual(["/tools/queue/", "/tools/queue/", "/tools/queue/ui/", "/tools/queue/ui/"]);
  await front.stop();
});

/** Goal: a person with roles in two tenants begins in one, and has the role of the chosen one. */
test("single sign-on: roles in two tenants", async ({ page, identity }) => {
  const nodes = await serve(identity, 1, (yaml) => yaml.replace("acme, role: viewer", "globex, role: viewer"));
  try {
    identity.register([nodes.url]);
    identity.accounts.set("both", { groups: [...ADMIN.groups, ...VIEWER.groups] });
    await signIn(page, nodes.url, "both");
    await page.getByRole("button", { name: "Tenant acme" }).click();
    await expect(page.getByText("Read-only")).toHaveCount(0);
    await page.getByRole("link", { name: "globex" }).click();
    await expect(page.getByRole("button", { name: "Tenant globex" })).toBeVisible();
    await expect(page.getByText("Read-only")).toBeVisible();
  } finally {
    await nodes.stop();
  }
});

/** Goal: an open page renews a short token by itself, and follows the user's rights until the provider ends the session. */
test("single sign-on: short tokens are renewed", async ({ page, identity, nodes }) => {
  identity.accounts.set("admin", ADMIN);
  // The server's tolerance for clocks keeps such a token valid for a minute, and it is always due.
  identity.tokenSeconds = 1;
  await page.clock.install();
  await signIn(page, nodes.url, "admin");
  const later = async (shown: Locator): Promise<void> => {
    await expect(async () => {
      await page.clock.fastForward(8000);
      await expect(shown).toBeVisible({ timeout: 2000 });
    }).toPass();
  };
  await expect(page.getByText("Read-only")).toHaveCount(0);
  identity.accounts.set("admin", VIEWER);
  await later(page.getByText("Read-only"));
  identity.accounts.delete("admin");
  await later(page.getByText("Your session has ended"));
  await expect(page.getByRole("alert")).toContainText("invalid_grant");
  await expect(button(page)).toBeVisible();
});

/** Goal: tabs whose token has expired use the refresh token once, and a session outlasts an outage of the provider. */
test("single sign-on: several tabs, and a provider that is away", async ({ page, context, identity, nodes }) => {
  identity.accounts.set("admin", ADMIN);
  await signIn(page, nodes.url, "admin");
  await page.goto("about:blank");
  await expire(context, identity);
  const other = await context.newPage();
  await Promise.all([page, other].map((tab) => tab.goto(`${nodes.url}/ui/queues`)));
  for (const tab of [page, other]) await expect(heading(tab, "Queues")).toBeVisible();
  expect(identity.events).toEqual(["authorization_code", "refresh_token"]);
  await other.close();

  identity.isAway = true;
  await expire(context, identity);
  await page.reload();
  await expect(page.getByRole("alert")).toContainText(
    `Cannot use the identity provider ${identity.url}: no complete response`,
  );
  identity.isAway = false;
  await expect(page.getByText(/^Live/)).toBeVisible();
});

/** Goal: each failure of a sign-in has its own message, and the next attempt still leads to the page that was asked for. */
test("single sign-on: failures say what to do", async ({ page, identity, nodes }) => {
  identity.accounts.set("admin", ADMIN).set("stranger", STRANGER);
  const alert = page.getByRole("alert");
  await page.goto(`${nodes.url}/ui/schedules`);
  identity.isAway = true;
  await button(page).click();
  await expect(alert).toContainText("Identity provider unavailable");
  identity.isAway = false;

  await button(page).click();
  await page.getByRole("button", { name: "Deny" }).click();
  await expect(alert).toContainText("The identity provider answered access_denied: the user has cancelled.");

  await page.goto(`${nodes.url}/ui/sso/callback?code=a-code&state=of.another-browser`);
  await expect(alert).toContainText("This browser has not started this sign-in");

  await button(page).click();
  await chooseAccount(page, "stranger");
  await expect(alert).toContainText("signed in stranger@example.com, but codeq refuses");
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    expect(await axe(page)).toEqual([]);
  }

  await page.getByRole("button", { name: "Use another account" }).click();
  await chooseAccount(page, "admin");
  await expect(heading(page, "Schedules")).toBeVisible();
});

/** Goal: a public client signs in with access tokens. Without a refresh token, the page says when the session has ended. */
test("single sign-on: a public client without a refresh token", async ({ page, context, provider }) => {
  const node = await serve(provider, 1, (yaml) =>
    yaml
      .replace(/clientId: .*/, `clientId: ${CLIENTS.public}`)
      .replace(/clientSecret: .*/, "token: access")
      .replace(/scopes: .*/, "scopes: openid groups")
      .replace(/parameters: .*/, `parameters: resource=${API}`)
      .replace(/audience: .*/, `audience: ${API}`),
  );
  try {
    provider.register([node.url]);
    provider.accounts.set("viewer", VIEWER);
    await signIn(page, node.url, "viewer");
    await expect(page.getByText("Read-only")).toBeVisible();
    await page.getByRole("link", { name: "Workers" }).click();
    await expire(context, provider);
    await expect(page.getByRole("alert")).toContainText("Your session has ended");
    await button(page).click();
    await expect(heading(page, "Workers")).toBeVisible();
    expect(provider.events).toEqual(["authorization_code", "authorization_code"]);
  } finally {
    await node.stop();
  }
});

/** Goal: with groups only at the UserInfo endpoint, and another address for the nodes, every node continues and renews a session. */
test("single sign-on: UserInfo at an inner address", async ({ page, context, provider }) => {
  const inner = provider.url.replace("localhost", "127.0.0.1");
  const members = `      userInfo: true\n      discoveryUrl: ${inner}/.well-known/openid-configuration\n`;
  const cluster = await serve(provider, 2, (yaml) => yaml + members);
  try {
    provider.register([cluster.url], { conformIdTokenClaims: true });
    provider.accounts.set("viewer", VIEWER);
    await signIn(page, cluster.url, "viewer");
    await page.goto(`${cluster.node(1).url}/ui/queues`);
    await expect(page.getByText("viewer@example.com")).toBeVisible();
    await expect(page.getByText("Read-only")).toBeVisible();
    provider.accounts.set("viewer", ADMIN);
    await expire(context, provider);
    await page.reload();
    await expect(heading(page, "Queues")).toBeVisible();
    await expect(page.getByText("Read-only")).toHaveCount(0);
    expect(provider.events).toEqual(["authorization_code", "refresh_token"]);
  } finally {
    await cluster.stop();
  }
});

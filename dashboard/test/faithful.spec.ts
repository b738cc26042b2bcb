/** The dashboard sends what its user sees, and says what it leaves out. */
import type { Page } from "@playwright/test";

import type { Task, TaskPage, Topic } from "../src/types";
import { type Cluster, TOKENS } from "./support/cluster.ts";
import { commandIn, create, expect, open, test, work } from "./support/dashboard.ts";
import { call } from "./support/traffic.ts";

const get = <T>(cluster: Cluster, path: string): Promise<T | undefined> =>
  call<T>(cluster.url, TOKENS.admin, `v1/codeq/${path}`);

async function createMany(cluster: Cluster, command: string, count: number): Promise<void> {
  await Promise.all(Array.from({ length: count }, (_, payload) => create(cluster, { command, payload })));
}

/** Answers a list as a server does whose pages have one row, so that a few rows reach the end of a page. */
async function shortenPages(page: Page, list: RegExp): Promise<void> {
  await page.route(list, (route) => {
    const url = new URL(route.request().url());
    url.searchParams.set("limit", "1");
    return route.continue({ url: url.href });
  });
}

/** Goal: unticked tasks stay, also after "Select all that match", and deleted ones leave the list. */
test("unticked tasks are not deleted", async ({ dashboard, cluster }) => {
  await createMany(cluster, "test.unticked", 70);
  await open(dashboard, cluster.url, "tasks?command=test.unticked&state=READY", "Tasks");
  const boxes = dashboard.getByRole("checkbox", { name: /^Select task/ });
  const selected = dashboard.getByRole("region", { name: "Selected tasks" });
  await dashboard.getByRole("checkbox", { name: "Select all tasks of this page" }).check();
  await selected.getByRole("button", { name: "Select all that match the filter" }).click();
  await expect(selected).toContainText("All matching tasks");
  await boxes.first().uncheck();
  await boxes.first().check();
  await expect(selected).toContainText("50 selected");
  for (const row of [0, 1, 2]) await boxes.nth(row).uncheck();

  await selected.getByRole("button", { name: "Delete" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel(/to confirm/).fill("test.unticked");
  await dialog.getByRole("button", { name: "Delete 47 tasks" }).click();
  await dialog.getByRole("button", { name: "Start now" }).click();
  await expect(dialog).toContainText("Finished: 47 tasks deleted");
  await dialog.getByRole("button", { name: "Close" }).last().click();
  await expect(boxes).toHaveCount(3);
  expect((await get<TaskPage>(cluster, "tasks?command=test.unticked"))?.tasks).toHaveLength(23);
});

/** Goal: a selection whose tasks have left the page offers no action. Its empty filter would match other tasks. */
test("a selection ends with its tasks", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.left", payload: 1 });
  await open(dashboard, cluster.url, "tasks?command=test.left&state=READY", "Tasks");
  await dashboard.getByRole("checkbox", { name: /^Select task/ }).check();
  await work(cluster, "test.left", { result: 1 });
  await create(cluster, { command: "test.left", payload: 2 });
  await dashboard.getByRole("button", { name: "1 newer task" }).click();
  await expect(dashboard.getByRole("checkbox", { name: /^Select task/ })).not.toBeChecked();
  await expect(dashboard.getByRole("region", { name: "Selected tasks" })).toBeHidden();
});

/** Goal: a clone has the options of its original unless the user declines them, and the form names what it lacks. */
test("a clone keeps its options", async ({ dashboard, cluster }) => {
  const options = {
    labels: { region: "eu" },
    orderingKey: "order-7",
    fairnessKey: "acme",
    retry: { policy: "fixed", baseSeconds: 30 },
    attemptTimeoutSeconds: 90,
    webhook: `${cluster.url}/livez`,
  };
  const task = { command: "test.cloned", payload: 1, priority: 3, maxAttempts: 7, ...options };
  const id = await create(cluster, { ...task, idempotencyKey: "once", expiresInSeconds: 7200 });
  const flags =
    "--priority 3 --max-attempts 7 --label region:eu --ordering-key order-7 --fairness-key acme " +
    "--backoff fixed --backoff-base 30s --attempt-timeout 1m30s --webhook";
  const dialog = dashboard.getByRole("dialog");
  const openForm = async (): Promise<void> => {
    await open(dashboard, cluster.url, `tasks/${id}`, "test.cloned");
    await expect(dashboard.getByLabel("Create such a task", { exact: true })).toContainText(flags);
    await dashboard.getByRole("button", { name: "Clone" }).click();
  };
  const clone = async (): Promise<Task | undefined> => {
    await dialog.getByRole("button", { name: "Create", exact: true }).click();
    await expect(dashboard).not.toHaveURL(new RegExp(id));
    return get<Task>(cluster, `tasks/${dashboard.url().split("/").at(-1) ?? ""}`);
  };

  await openForm();
  await expect(dialog).toContainText("Not copied: idempotency key, expiry.");
  await expect(await commandIn(dialog)).toContainText(flags);
  expect(await clone()).toMatchObject(task);

  await openForm();
  await dialog.getByLabel("Keep the options of the original").uncheck();
  const plain = await clone();
  expect(plain).toMatchObject({ priority: 3 });
  expect(plain).not.toHaveProperty("orderingKey");
});

/** Goal: a policy changes only what its form names, and the user learns when it lowers the attempts of a task. */
test("a policy has only what the user entered", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.named", payload: 1 });
  await open(dashboard, cluster.url, "queues/test.named", "test.named");
  const rules = dashboard.getByRole("region", { name: "Rules" });
  const dialog = dashboard.getByRole("dialog");
  const save = async (fields: Record<string, string>, shown: string): Promise<void> => {
    await rules.getByRole("button", { name: "Edit policy" }).click();
    for (const [label, text] of Object.entries(fields))
      await dialog
        .getByLabel(new RegExp(`^${label}`))
        .first()
        .fill(text);
    await dialog.getByRole("button", { name: "Save" }).click();
    await expect(dialog).toBeHidden();
    await expect(dashboard.getByRole("main")).toContainText(shown);
  };
  const attemptsOfNewTask = async (): Promise<number | undefined> => {
    const id = await create(cluster, { command: "test.named", payload: 2, priority: 9, maxAttempts: 25 });
    return (await get<Task>(cluster, `tasks/${id}`))?.maxAttempts;
  };

  await save({ "Leased tasks": "2" }, "0 of 2");
  expect(await attemptsOfNewTask()).toBe(25);
  expect((await get<Topic>(cluster, "admin/topics/test.named"))?.policy.limits).toEqual({ maxInFlight: 2 });

  await save({ Attempts: "3", Priorities: "0,5" }, "0,5 policy");
  await dashboard.getByRole("button", { name: "New task" }).click();
  await dialog.getByLabel("Attempts").fill("25");
  await dialog.getByRole("button", { name: "Create" }).click();
  await expect(dashboard.locator(".notices .info")).toContainText("3");

  // Emptied fields decide nothing: they stand neither for 0 attempts nor for priority 0 alone.
  await open(dashboard, cluster.url, "queues/test.named", "test.named");
  await save({ Attempts: "", Priorities: "" }, "5 default");
  expect(await attemptsOfNewTask()).toBe(25);

  await rules.getByRole("button", { name: "Edit policy" }).click();
  await dialog.getByLabel("Priorities").fill("1,,9");
  await expect(dialog.getByRole("button", { name: /^Save.*Priorities: write numbers/ })).toBeVisible();
  await dialog.getByLabel("Keep completed").fill("0s");
  await expect(dialog.getByRole("button", { name: /^Save.*Keep completed: write a duration/ })).toBeVisible();
});

/** Goal: a schedule whose queue refuses its task says so. */
test("a blocked schedule shows its reason", async ({ dashboard, cluster }) => {
  const send = (method: string, path: string, body: object): Promise<unknown> =>
    call(cluster.url, TOKENS.admin, `v1/codeq/${path}`, body, undefined, method);
  await send("PUT", "schedules/test.blocked/large", { cron: "0 0 1 1 *", task: { payload: "more than ten bytes" } });
  await send("PATCH", "admin/topics/test.blocked", { limits: { maxPayloadBytes: 10 } });
  await open(dashboard, cluster.url, "schedules/test.blocked/large", "large");
  await expect(dashboard.getByText("It cannot create its task")).toContainText("10");
});

/** Goal: an emptied number is not sent as 0. */
test("an emptied priority is not saved", async ({ dashboard, cluster }) => {
  const id = await create(cluster, { command: "test.emptied", payload: 1, priority: 7 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.emptied");
  await dashboard.getByRole("button", { name: "Edit" }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Priority").fill("");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(dialog.locator("input:invalid")).toBeFocused();
  expect((await get<Task>(cluster, `tasks/${id}`))?.priority).toBe(7);
});

/** Goal: the filter keeps the space between two words and shows all its values, and a command has the whole form. */
test("filters and commands show all that applies", async ({ dashboard, cluster }) => {
  await create(cluster, { command: "test.one", payload: 1 });
  await open(dashboard, cluster.url, "tasks?command=test.one&command=test.two", "Tasks");
  await expect(dashboard.getByRole("list", { name: "Active filters" })).toContainText("test.one, test.two");

  await dashboard.getByRole("checkbox", { name: /^Select task/ }).check();
  await dashboard.getByRole("button", { name: "Cancel", exact: true }).click();
  const dialog = dashboard.getByRole("dialog");
  await dialog.getByLabel("Reason").fill("sent twice");
  await expect(await commandIn(dialog)).toContainText("--reason 'sent twice'");
  await dashboard.keyboard.press("Escape");

  const field = dashboard.getByLabel("Error contains");
  await field.fill("connection ");
  await expect(dashboard.getByRole("heading", { name: "No task matches" })).toBeVisible();
  await field.pressSequentially("refused");
  await expect(dashboard).toHaveURL(/errorContains=connection\+refused/);
});

/** Goal: the page of dead letters says that it shows only some of the groups. */
test("more groups of dead letters than the page shows", async ({ dashboard, cluster }) => {
  const command = "test.groups";
  await Promise.all(Array.from({ length: 101 }, () => create(cluster, { command, payload: 1, maxAttempts: 1 })));
  // Errors that differ only in their numbers form one group.
  const word = (number: number): string => String(number).replace(/\d/g, (digit) => "klmnopqrst".charAt(Number(digit)));
  await Promise.all(Array.from({ length: 101 }, (_, at) => work(cluster, command, { error: `no ${word(at)}` })));
  await open(dashboard, cluster.url, `dead?command=${command}`, "Dead letters");
  await expect(dashboard.getByText("These are the 100 largest groups")).toBeVisible();
  await call(cluster.url, TOKENS.admin, "v1/codeq/dlq/purge", { filter: { command: [command] }, confirm: "purge" });
});

/** Goal: lists without a pager read all their pages, or say that they do not. */
test("history, policies and workers beyond their first page", async ({ dashboard, cluster }) => {
  await shortenPages(dashboard, /\/v1\/codeq\/(tasks\/[^/]+\/history|admin\/topics|workers)\?/);
  const id = await create(cluster, { command: "test.paged", payload: 1 });
  await work(cluster, "test.paged", { result: 1 });
  await open(dashboard, cluster.url, `tasks/${id}`, "test.paged");
  await expect(dashboard.getByRole("region", { name: "History" })).toContainText("3 events");

  await call(cluster.url, TOKENS.worker("hooks-1"), "v1/codeq/tasks/claim", { commands: ["test.paged"] });
  await open(dashboard, cluster.url, "queues/test.paged", "test.paged");
  await expect(dashboard.getByText("This queue has more workers")).toBeVisible();

  for (const queue of ["test.pag", "test.paged"]) {
    const policy = { priorityTiers: [0], maxAttempts: 5, deadLetterTopicRef: "dead", limits: { maxPending: 40 } };
    await call(cluster.url, TOKENS.admin, `v1/codeq/admin/topics/${queue}`, policy, undefined, "PUT");
  }
  await open(dashboard, cluster.url, "queues?search=test.paged", "Queues");
  await expect(dashboard.getByRole("columnheader", { name: /Limit/ })).toBeVisible();
});

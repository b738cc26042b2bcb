/** "What happened to order 100015?" `TASKS=1000000` asks it among that number of tasks. */
import { hostname } from "node:os";

import { plural } from "../src/format";
import type { QueuePage, TaskPage } from "../src/types";
import { LONGEST_MS, TOKENS } from "./support/cluster.ts";
import { expect as expectSoon, open, run, signIn, test, watch } from "./support/dashboard.ts";
import { DUE, Shop, WITHOUT_ADDRESS, WITHOUT_CARD, inQueueOf } from "./support/shop.ts";
import { call } from "./support/traffic.ts";

const TASKS = Math.max(DUE, Number(process.env.TASKS ?? 2000));
/** The time limits grow by 1 ms for each task. */
const expect = expectSoon.configure({ timeout: LONGEST_MS + 5 * TASKS });

/**
 * Goal: an operator finds one order, learns why and where it failed, and redrives exactly the tasks with that error: in the
 * dashboard, and on the command line.
 */
test("find an order, read its failure, and redrive the tasks with that error", async ({ page, context }) => {
  test.setTimeout(5 * LONGEST_MS + 15 * TASKS);
  const shop = await Shop.start();
  try {
    const { url } = shop.cluster;
    const get = <T>(path: string): Promise<T | undefined> => call<T>(url, TOKENS.admin, `v1/codeq/${path}`);
    const total = async (...states: ("ready" | "inProgress" | "delayed")[]): Promise<number | undefined> =>
      (await get<QueuePage>("queues"))?.queues
        .flatMap((queue) => states.map((state) => queue[state]))
        .reduce((a, b) => a + b);
    const ordersIn = async (state: "DEAD" | "COMPLETED"): Promise<number[]> =>
      ((await get<TaskPage>(`tasks?state=${state}&include=payload&limit=${DUE}`))?.tasks ?? [])
        .map((task) => (task.payload as { order: { id: number } }).order.id)
        .sort();

    await test.step(`create ${TASKS} tasks`, () => shop.load(TASKS));
    const processes = await shop.startWorkers();
    // Each Python task starts a process, so only the time limit of the whole test applies.
    await expect.poll(() => total("ready", "inProgress"), { timeout: 0 }).toBe(0);
    expect(await total("delayed")).toBe(TASKS - DUE);
    expect((await get<QueuePage>("queues"))?.queues).toHaveLength(20);
    // A list can be half a second behind.
    await expect.poll(async () => [...(await ordersIn("DEAD")), ...(await ordersIn("COMPLETED"))]).toHaveLength(DUE);
    const before = await ordersIn("DEAD");

    const mistakes = watch(page, [`${url}/`]);
    await signIn(context, url, TOKENS.admin);
    await open(page, url, "dead", "Dead letters");
    for (const error of ["KeyError", "TimeoutError", "ZeroDivisionError", "TypeError", "RangeError"])
      await expect(page.getByRole("link", { name: error }).first()).toBeVisible();

    const find = async (order: number): Promise<void> => {
      await page.keyboard.press("/");
      await page.keyboard.type(`order.id:${order}`);
      await page.getByRole("option", { name: /payload field/ }).click();
      const finished = `Finished: ${TASKS.toLocaleString("en")} tasks examined, 1 found`;
      await expect(page.getByRole("region", { name: "Search" })).toContainText(finished);
      await page.getByRole("rowheader").getByRole("link").click();
      await expect(page.getByRole("region", { name: "Payload", exact: true })).toContainText(`"id": ${order}`);
    };
    const attempt = page.getByRole("listitem", { name: "Attempt 1" });
    const stack = attempt.getByRole("group", { name: "Stack trace" });
    const log = attempt.getByRole("group", { name: "Log" });

    await test.step("find an order of the Node.js worker", () => find(100_003));
    await expect(stack).toContainText(/TypeError: Cannot read.*at .*ship\.mjs:\d+/s);
    await expect(log).toContainText("shipping order 100003");
    await expect(attempt).toContainText(`on ${processes.node}`);

    await test.step("find an order of the Python worker", () => find(100_015));
    // The standard error of a program is both its log and its stack trace, and appears once.
    await expect(log).toContainText(
      /charging order 100015.*Traceback.*charge\.py", line \d+, in charge.*KeyError: 'last4'/s,
    );
    await expect(stack).toHaveCount(0);
    await attempt.getByRole("link", { name: processes.python }).click();
    await expect(page.getByRole("row", { name: processes.python })).toContainText(`host ${hostname()}`);
    await page.goBack();

    shop.repair();
    const dialog = page.getByRole("dialog");
    const repaired: number[] = [];
    /** Runs `redrive` with the number of `orders` that are still dead. Afterwards, exactly these have left the dead letters. */
    const repair = async (orders: number[], redrive: (count: number) => Promise<void>): Promise<void> => {
      const dead = orders.filter((order) => !repaired.includes(order));
      expect(before).toEqual(expect.arrayContaining(dead));
      await redrive(dead.length);
      await expect.poll(() => ordersIn("COMPLETED")).toEqual(expect.arrayContaining(dead));
      repaired.push(...dead);
      expect(await ordersIn("DEAD")).toEqual(before.filter((order) => !repaired.includes(order)));
    };
    const redriveMatching = async (count: number): Promise<void> => {
      await page.getByRole("button", { name: "Redrive matching" }).click();
      await dialog.getByRole("button", { name: `Redrive ${plural(count, "task")}` }).click();
      await dialog.getByRole("button", { name: "Start now" }).click();
      await expect(dialog).toContainText(`Finished: ${plural(count, "task")} redriven`);
    };
    await page.getByRole("link", { name: "All dead letters of this queue with this error" }).click();
    await repair(inQueueOf(100_015, WITHOUT_CARD), redriveMatching);
    await open(page, url, "dead", "Dead letters");
    await page.getByLabel("Error contains").fill("KeyError: 'last4'");
    await repair(WITHOUT_CARD, redriveMatching);

    await test.step("the same on the command line", async () => {
      const codeq = async (words: string): Promise<string> => (await run(`codeq ${words} --endpoints ${url}`)).trim();
      const id = await codeq("task list --payload-field order.id:100003 --field id");
      expect(id.split("\n")).toHaveLength(1);
      const shown = await codeq(`task get ${id}`);
      expect(shown).toMatch(/TypeError: Cannot read.*at .*ship\.mjs:\d+.*Log:.*shipping order 100003/s);
      expect(shown).toContain(` on ${processes.node}`);
      expect(await codeq("worker list --field instance,host")).toContain(`${processes.node}\t${hostname()}`);
      const fingerprint = await codeq(`dlq groups --id ${id} --field fingerprint`);
      const redrive = (filter: string) => async (count: number) =>
        expect(await codeq(`dlq redrive ${filter} --field changed`)).toBe(String(count));
      await repair(inQueueOf(100_003, WITHOUT_ADDRESS), redrive(`--fingerprint ${fingerprint}`));
      await repair(WITHOUT_ADDRESS, redrive("--error-contains 'Cannot read properties of null'"));
    });

    // Both real workers exit when they are drained.
    await open(page, url, "workers", "Workers");
    for (const name of Object.values(processes)) {
      await page.getByRole("row", { name }).getByRole("button", { name: "Drain" }).click();
      await dialog.getByRole("button", { name: "Drain" }).click();
      await expect(dialog).toBeHidden();
    }
    await expect.poll(() => shop.statuses).toEqual([0, 0]);
    expect(mistakes()).toEqual([]);
  } finally {
    await shop.stop();
  }
});

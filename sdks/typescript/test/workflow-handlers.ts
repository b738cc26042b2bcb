/** The handlers of workflows.test.ts, which it also runs in other processes and threads. */
import { CodeqError, type Job, PermanentError, RetryError } from "../src/index.js";

class Amount {
  readonly #cents: number;

  constructor(cents: number) {
    this.#cents = cents;
  }

  toJSON(): number {
    return this.#cents;
  }
}

/** Adds children and finishes steps in each attempt. The first attempt then fails. */
export async function grow(queue: string, job: Job): Promise<object> {
  const { attempt, addTasks, addBatch, step, save, saved } = job;
  const leaf = (payload: unknown): { queue: string; payload: unknown } => ({ queue, payload });
  await addTasks((attempt === 1 ? [1, 2] : [2, 1]).map(leaf));
  await addTasks([leaf(new Amount(10 * attempt))], { key: "varies" });
  await addTasks([]);
  const child = await addBatch([leaf(1000)], { name: "child", labels: { depth: "1" }, callbacks: { succeeded: leaf(0) } });
  const ran: string[] = [];
  const charged: { at: string; attempt: number } = await step("charge", () => {
    ran.push("charge");
    return Promise.resolve({ at: new Date(0), attempt });
  });
  const nothing: null = await step("__proto__", () => { ran.push("nothing"); });
  const earlierChild = saved<string>("child");
  await save("child", child.batchId);
  if (attempt === 1) throw new RetryError(`${typeof charged.at} after ${ran.join(" and ")}`, { delayMs: 1 });
  const refusal = await addTasks([{ ...leaf(0), dependsOn: ["nothing"] }]).catch((error: unknown) => error instanceof CodeqError && error.code);
  return { value: 100 * attempt, charged, nothing, ran, refusal, child: [child.name, child.labels, child.batchId === earlierChild] };
}

export async function total(_: unknown, job: Job): Promise<number> {
  let sum = 0;
  for await (const { result } of job.batchResults<{ value: number }>()) sum += result?.value ?? 0;
  return sum;
}

export async function mistake(what: string, job: Job): Promise<void> {
  await job.step("a", () => "x".repeat(40_000));
  if (what === "large") await job.step("b", () => "x".repeat(20 << 20));
  if (what === "large together") await job.save("b", "x".repeat(40_000));
  if (what === "no JSON") await job.step("b", () => 1n);
  if (what === "same name") await job.step("a", () => 1);
  if (what === "long name") await job.step("é".repeat(65), () => Promise.reject(new Error("the step has run")));
  if (what === "long key") await job.addTasks([{ queue: "a", payload: 1 }], { key: "k".repeat(121) });
  if (what === "add") await job.addTasks([{ queue: "a", payload: 1 }]);
  if (what === "read") await job.batchResults().next();
}

/** Returns the result of each dependency and of each ended task, or the code of the error that reading it throws. */
export async function read(_: unknown, job: Job): Promise<unknown[]> {
  const items: { result?: unknown }[] = [...job.dependsOn];
  for await (const item of job.batchResults({ children: true })) items.push(item);
  return items.map((item) => {
    try {
      return item.result;
    } catch (error) {
      return error instanceof CodeqError && error.code;
    }
  });
}

/** Returns the length of each dependency's result, or why it has none. */
export function sizes(_: unknown, { dependsOn }: Pick<Job, "dependsOn">): unknown[] {
  return dependsOn.map((dependency) => {
    try {
      const { result, resultOmitted, state } = dependency;
      return resultOmitted ?? state ?? (result as { value: string }).value.length;
    } catch (error) {
      if (!(error instanceof CodeqError && error.code === "result_not_found")) throw error;
      return dependency.resultOmitted ? "omitted" : "skipped";
    }
  });
}

/** Ends with the error of a refused request, in the way that the id of its task names. */
export async function refused(_: unknown, job: Job): Promise<void> {
  if (job.id !== "wrapped" && job.id !== "permanent") return job.save("place", 1);
  await job.addTasks([{ queue: "child", payload: 1 }]).catch((cause: unknown) => {
    throw new (job.id === "wrapped" ? Error : PermanentError)("cannot split", { cause });
  });
}

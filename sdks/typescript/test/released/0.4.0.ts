/** Programs that compile with version 0.4.0. The build checks that they still do. */
import { type BatchTask, Codeq, type Handlers, type Interruption, type Job, type PayloadOf, type Task } from "codeq";

const sum = ({ numbers }: { numbers: number[] }): { at: Date } => ({ at: new Date(numbers.length) });
export const handlers = { sum };
const codeq = new Codeq<typeof handlers>();
const frozen = { numbers: [1, 2] } as const;
const tasks: BatchTask<typeof handlers>[] = [{ queue: "sum", payload: frozen }];

export const stored: PayloadOf<typeof sum> = frozen;
export const task: Task<{ at: string }> = await codeq.create("sum", frozen);
export const reasons: Record<Interruption, number> = { lease_lost: 0, cancelled: 0, stopping: 0, timeout: 0 };
export const inferred: Parameters<typeof codeq.worker>[1] = { queues: ["sum"] };
export const grow = (job: Job): Promise<void> => job.addTasks<typeof handlers>(tasks);

export function repeat<H extends Handlers, Q extends keyof H & string>(queue: Q, payload: PayloadOf<H[Q]>): unknown {
  return new Codeq<H>().schedules.set(queue, "often", payload, { intervalMs: 1_000 });
}

codeq.worker({ sum, other: 1 }, { queues: ["sum"] });
await codeq.createMany("sum", [frozen], ({ numbers }: { numbers: readonly number[] }) => ({ priority: numbers[0] }));
await codeq.batches.create(tasks);
await codeq.schedules.set("sum", "daily", frozen, { cron: "0 6 * * *" });
// @ts-expect-error The payload lacks a member.
await codeq.create("sum", {});

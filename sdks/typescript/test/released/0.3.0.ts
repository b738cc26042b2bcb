/** Programs that compile with version 0.3.0. The build checks that they still do. */
import { Codeq } from "codeq";
import type { Handler, Handlers, PayloadOf, ResultOf, Task, WorkerOptions } from "codeq";
import { TestCodeq } from "codeq/testing";

const sum = ({ numbers }: { numbers: number[] }): { count: number } => ({ count: numbers.length });
const remind = (_: { at: Date; to: Set<string>; texts: Map<string, string> }): string => typeof _;
const handlers = { sum, remind };
const codeq: Codeq<typeof handlers> = new TestCodeq<typeof handlers>({ retryMs: 0 });

export function wrap<P>(client: Codeq<{ q: Handler<P> }>, payload: P): Promise<unknown>[] {
  return [client.create("q", payload), client.createMany("q", [payload], (each: P) => ({ priority: Number(each) }))];
}

export function forward<H extends Handlers, Q extends keyof H & string>(
  queue: Q,
  payload: PayloadOf<H[Q]>,
): Promise<Task<ResultOf<H[Q]>>> {
  return new Codeq<H>().create(queue, payload);
}

export const inferred: Parameters<typeof codeq.worker> = [{ sum }, { concurrency: 1 }];
const options: WorkerOptions = { leaseMs: 1_000 };

codeq.worker(handlers, options);
await codeq.createMany("sum", [{ numbers: [1] }], (payload) => ({ priority: sum(payload).count }));
await codeq.create("remind", { at: new Date(), to: new Set(["a"]), texts: new Map() });
// @ts-expect-error The payload has the wrong type.
await codeq.create("sum", { numbers: ["1"] });

/** Runs a handler in each of the three ways, without a build. */
import { Codeq, isolated } from "codeq";

import double from "./double.ts";

const module = new URL("double.ts", import.meta.url);
const handlers = {
  plain: double,
  process: isolated<typeof double>(module),
  thread: isolated<typeof double>(module, { mode: "thread" }),
};
const codeq = new Codeq<typeof handlers>();
codeq.worker(handlers);
for (const queue of ["plain", "process", "thread"] as const) {
  const task = await codeq.create(queue, 21, { maxAttempts: 1 });
  console.log(`${queue} ${(await task.result()).value}`);
}
await codeq.close();

/** The handler that the tests run in other processes and threads. */
import { setTimeout as sleep } from "node:timers/promises";
import { threadId } from "node:worker_threads";

import { type Job, PermanentError, RetryError } from "../src/index.js";

class PaperJam extends Error {}

/** Blocks the event loop without using the processor. */
export function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

export async function act(what: string, job: Job): Promise<{ place: string; attempt: number }> {
  if (what === "exit") process.exit(3);
  if (what === "crash") process.kill(process.pid, "SIGKILL");
  if (what === "uncaught") await new Promise(() => setImmediate(() => { throw new Error("in a callback"); }));
  if (what === "fail") throw new PermanentError("no recipient", { cause: new TypeError("x is undefined") });
  if (what === "throw") throw new PaperJam("tray 2", { cause: new RangeError("too thick") });
  if (what === "refuse") throw new PermanentError("no");
  if (what === "retry" && job.attempt === 1) throw new RetryError("busy", { delayMs: 1 });
  if (what === "attach") job.attach({ name: "a.txt", content: "text" });
  await job.progress(50);
  if (what === "hang") block(Infinity);
  if (what === "sleep") await sleep(60_000, undefined, { signal: job.signal });
  return { place: `${process.pid}:${threadId}`, attempt: job.attempt };
}

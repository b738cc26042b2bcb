/** The handler that the tests run in other processes and threads. */
import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, threadId } from "node:worker_threads";

import { type Job, PermanentError, RetryError } from "../src/index.js";

class PaperJam extends Error {}

/** Lets the code that an earlier task has left continue. */
let resumeLeftover: (() => void) | undefined;

/** Blocks the event loop without using the processor. */
export function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

export async function act(what: string, job: Job): Promise<{ place: string; attempt: number }> {
  if (what === "exit") process.exit(3);
  if (what === "crash") process.kill(process.pid, "SIGKILL");
  if (what === "uncaught") await new Promise(() => setImmediate(() => { throw new PaperJam("in a callback"); }));
  if (what === "fail") throw new PermanentError("no recipient", { cause: new TypeError("x is undefined") });
  if (what === "throw") throw new PaperJam("tray 2", { cause: new RangeError("too thick") });
  if (what === "refuse") throw new PermanentError("no");
  if (what === "retry" && job.attempt === 1) throw new RetryError("busy", { delayMs: 1 });
  if (what === "attach") job.attach({ name: "a.txt", content: "text" });
  if (what === "aggregate") throw new AggregateError([new Error("one"), new TypeError("two")]);
  if (what === "retry never") throw new RetryError("busy", { delayMs: 1e21, cause: new PaperJam("tray 2") });
  if (what === "send") {
    for (const message of ["ready", null, { type: "threw" }]) {
      if (parentPort) parentPort.postMessage(message);
      else process.send?.(message);
    }
  }
  if (what.startsWith("leave")) {
    const resumed = new Promise<void>((resolve) => { resumeLeftover = resolve; });
    const fail = (): never => { throw new Error("left over"); };
    void resumed.then(what === "leave a timer" ? () => setTimeout(fail) : fail);
  }
  if (what.startsWith("resume") && resumeLeftover) {
    await new Promise((resolve) => {
      if (what === "resume") process.once("uncaughtException", resolve);
      resumeLeftover?.();
    });
  }
  if (what.startsWith("spawn ")) {
    // The connection lasts as long as the process.
    spawn(process.execPath, ["--eval", `require("node:net").connect(${what.slice("spawn ".length)}, "127.0.0.1")`], { stdio: "ignore" });
    block(Infinity);
  }
  await job.progress(50);
  if (what === "hang") block(Infinity);
  if (what === "sleep") await sleep(600_000, undefined, { signal: job.signal });
  return { place: `${process.pid}:${threadId}`, attempt: job.attempt };
}

export function talk({ what, lines }: { what: string; lines: number }, job: Job): ReturnType<typeof act> {
  for (let number = 0; number < lines; number += 1) job.log("line", number);
  return act(what, job);
}

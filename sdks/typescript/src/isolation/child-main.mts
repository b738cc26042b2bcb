/** The program of a process or thread that runs one handler at a time. It is an ES module in both builds, to import both kinds. */
import { parentPort, Worker as Thread } from "node:worker_threads";

import { InterruptedError, type Interruption, PermanentError } from "../errors.js";
import type { Handler, Job } from "../handlers.js";
import { stringify } from "../json.js";
import { type FromChild, sendError, type ToChild } from "./messages.js";

/** Ends the process when its parent has gone. It runs in a thread, because the handler may block the event loop. */
const WATCH_PARENT = `
  const { workerData: parent } = require("node:worker_threads");
  setInterval(() => process.ppid === parent || process.kill(process.pid, "SIGKILL"), 1000);`;

let controller = new AbortController();
let interruption: Interruption | undefined;

function send(message: FromChild): void {
  if (parentPort) parentPort.postMessage(message);
  else process.send?.(message);
}

async function load(module: string, name: string): Promise<Handler> {
  const exported = (await import(module)) as Record<string, unknown> & { default?: Record<string, unknown> };
  // The exports of a CommonJS module are members of `default`.
  const handler = [exported[name], exported.default?.[name]].find((value) => typeof value === "function");
  if (!handler) throw new Error(`the module ${module} exports no function ${name}`);
  return handler as Handler;
}

function resultJson(value: unknown): string {
  try {
    return stringify(value, { hasBigints: true }) ?? "null";
  } catch (cause) {
    throw new PermanentError("JSON cannot represent the result", { cause });
  }
}

async function run({ module, name, payload, job: data }: ToChild & { type: "run" }): Promise<void> {
  controller = new AbortController();
  interruption = undefined;
  let isRunning = true;
  const job: Job = {
    ...data,
    signal: controller.signal,
    get interruption() {
      return interruption;
    },
    // After the end of the handler, the worker would attribute a message to the next task.
    progress: (percent, text) => {
      if (isRunning) send({ type: "progress", percent, text });
      return Promise.resolve();
    },
    attach: (artifact) => {
      if (isRunning) send({ type: "attach", artifact });
    },
  };
  const memoryBytes = (): number => (parentPort ? process.memoryUsage().heapUsed : process.memoryUsage.rss());
  try {
    const handler = await load(module, name);
    send({ type: "returned", json: resultJson(await handler(payload, job)), memoryBytes: memoryBytes() });
  } catch (error) {
    send({ type: "threw", error: sendError(error), memoryBytes: memoryBytes() });
  }
  isRunning = false;
}

function receive(message: ToChild): void {
  if (message.type === "run") {
    void run(message);
    return;
  }
  interruption = message.reason;
  controller.abort(new InterruptedError(message.reason));
}

if (parentPort) {
  parentPort.on("message", receive);
} else {
  process.on("message", receive);
  process.on("disconnect", () => process.exit());
  // A terminal or a service manager signals all processes of a group. The worker decides when its handlers stop.
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => undefined);
  new Thread(WATCH_PARENT, { eval: true, workerData: process.ppid, execArgv: [], env: {} }).unref();
}

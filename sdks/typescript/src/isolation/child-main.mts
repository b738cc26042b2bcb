/** The program of a process or thread that runs one handler at a time. It is an ES module in both builds, to import both kinds. */
import { AsyncLocalStorage } from "node:async_hooks";
import { parentPort, Worker as Thread } from "node:worker_threads";

import { CodeqError, InterruptedError, type Interruption, PermanentError } from "../errors.js";
import type { Handler, Job } from "../handlers.js";
import { jobCalls } from "../job-calls.js";
import { stringify } from "../json.js";
import { lineOf } from "../logs.js";
import { guarded } from "../missing-results.js";
import { ChildLink } from "./link.js";
import { ChildLog } from "./log.js";
import { ISOLATED } from "./mark.js";
import { type FromChild, type JobData, sendError, type ToChild, wrap } from "./messages.js";

/** The argument of `process.kill` for this process and those that it has started. */
const GROUP = process.platform === "win32" ? process.pid : -process.pid;

/** Ends the process when its parent has gone. It runs in a thread, because the handler may block the event loop. */
const WATCH_PARENT = `
  const { workerData: { parent, group } } = require("node:worker_threads");
  setInterval(() => process.ppid === parent || process.kill(group, "SIGKILL"), 1000);`;

/** The task whose handler has started the code that runs now. The code of the module itself has none. */
const owners = new AsyncLocalStorage<JobData>();
let running: JobData | undefined;
let runningLink: ChildLink | undefined;
let runningLog: ChildLog | undefined;
let handler: Handler | undefined;
let controller = new AbortController();
let interruption: Interruption | undefined;

function send(message: FromChild): void {
  if (parentPort) parentPort.postMessage(wrap(message));
  else process.send?.(wrap(message));
}

/** Sends the message that ends a task, after the last lines of its log. */
function sendLast(message: FromChild): void {
  runningLog?.flush();
  runningLog = undefined;
  send(message);
}

async function load(module: string, name: string): Promise<Handler> {
  const exported = (await import(module)) as Record<string, unknown> & { default?: Record<string, unknown> };
  // The exports of a CommonJS module are members of `default`.
  const found = [exported[name], exported.default?.[name]].find((value) => typeof value === "function");
  if (!found) throw new Error(`the module ${module} exports no function ${name}`);
  send({ type: "loaded" });
  return found as Handler;
}

function resultJson(value: unknown): string {
  try {
    return stringify(value, { hasBigints: true }) ?? "null";
  } catch (cause) {
    throw new PermanentError("JSON cannot represent the result", { cause });
  }
}

async function run({ module, name, payload, job: data, link: linkData }: ToChild & { type: "run" }): Promise<void> {
  controller = new AbortController();
  interruption = undefined;
  running = data;
  const link = new ChildLink(linkData, (request) => {
    if (running !== data) throw new CodeqError("lease_lost", "the handler has ended");
    send(request);
  });
  runningLink = link;
  const job: Job = {
    ...data,
    dependsOn: data.dependsOn.map(guarded),
    ...jobCalls(() => link),
    signal: controller.signal,
    get interruption() {
      return interruption;
    },
    // After the end of the handler, the worker would attribute a message to the next task.
    progress: (percent, text) => {
      if (running === data) send({ type: "progress", percent, text });
      return Promise.resolve();
    },
    log: (...values) => {
      if (running === data) (runningLog ??= new ChildLog((lines) => { send({ type: "log", lines }); })).add(lineOf(values));
    },
    attach: (artifact) => {
      if (running === data) send({ type: "attach", artifact });
    },
  };
  const memoryBytes = (): number => (parentPort ? process.memoryUsage().heapUsed : process.memoryUsage.rss());
  try {
    handler ??= await load(module, name);
    sendLast({ type: "returned", json: resultJson(await owners.run(data, handler, payload, job)), memoryBytes: memoryBytes() });
  } catch (error) {
    sendLast({ type: "threw", error: sendError(error), memoryBytes: memoryBytes() });
  }
  running = undefined;
}

/** Also receives unhandled rejections. The worker ends this process or thread, at once or after the running task. */
function uncaught(thrown: unknown): void {
  const owner = owners.getStore();
  const error = sendError(thrown);
  if (running && (owner ?? running) === running) sendLast({ type: "uncaught", error });
  else send({ type: "stray", error, owner: owner && { id: owner.id, queue: owner.queue } });
}

function receive(message: ToChild): void {
  if (message.type === "run") {
    void run(message);
    return;
  }
  if (message.type === "answer") {
    runningLink?.receive(message);
    return;
  }
  interruption = message.reason;
  controller.abort(new InterruptedError(message.reason));
}

Reflect.set(globalThis, ISOLATED, true);
process.on("uncaughtException", uncaught);
if (parentPort) {
  parentPort.on("message", receive);
} else {
  process.on("message", receive);
  process.on("disconnect", () => {
    // The application's listeners run first.
    process.on("exit", () => process.kill(GROUP, "SIGKILL"));
    process.exit();
  });
  // A service manager signals all processes of a service. The worker decides when its handlers stop.
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => undefined);
  new Thread(WATCH_PARENT, { eval: true, workerData: { parent: process.ppid, group: GROUP }, execArgv: [], env: {} }).unref();
}

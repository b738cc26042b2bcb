/** Handlers in processes or threads of their own. Each runs one task at a time, so a crash or a hang fails only that task. */
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";

import { checkNames, checkNumber } from "../checks.js";
import { CodeqError } from "../errors.js";
import type { Handler, Job } from "../handlers.js";
import { parse } from "../json.js";
import { TIMER_MAX_MS } from "../time.js";
import { type Child, startProcess, startThread } from "./child.js";
import { type FromChild, receiveError } from "./messages.js";

export interface IsolationOptions {
  /** The name under which the module exports the handler. Default: `default`. */
  name?: string;
  /** A thread starts faster, but a crash of native code ends the whole process. Default: `process`. */
  mode?: "process" | "thread";
  /** Kills a handler that runs longer, and fails its attempt. Default: no limit. */
  timeoutMs?: number;
  /** Kills a handler that still runs this long after its signal was aborted. Default: 2 000. */
  killMs?: number;
  /** Replaces a process whose resident memory, or a thread whose heap, is larger after a task. Default: no limit. */
  memoryMaxBytes?: number;
}

type Settings = Required<IsolationOptions> & { module: string };

/** A process or thread ends after this time without a task. */
const IDLE_MAX_MS = 60_000;

/**
 * Returns a handler that runs the handler of `module` in another process or thread. These start on demand and serve further
 * tasks. `module` is an absolute path or a file URL, and `H` the type of its handler.
 */
export function isolated<H extends Handler = Handler>(
  module: string | URL,
  options: IsolationOptions = {},
): Handler<Parameters<H>[0], Promise<Awaited<ReturnType<H>>>> {
  const settings = settingsOf(module, options);
  const idle: Runner[] = [];
  return (payload, job) => (idle.pop() ?? new Runner(settings, idle)).run(payload, job) as Promise<Awaited<ReturnType<H>>>;
}

function settingsOf(given: string | URL, options: IsolationOptions): Settings {
  const { name = "default", mode = "process", timeoutMs = Infinity, killMs = 2_000, memoryMaxBytes = Infinity } = options;
  const settings = { name, mode, timeoutMs, killMs, memoryMaxBytes };
  checkNames(options, settings);
  checkNumber("timeoutMs", timeoutMs, 1);
  checkNumber("killMs", killMs, 0, TIMER_MAX_MS);
  checkNumber("memoryMaxBytes", memoryMaxBytes, 1);
  if (!["process", "thread"].includes(mode)) throw new CodeqError("invalid_field", "mode must be process or thread", { field: "mode" });
  const module = typeof given === "string" && isAbsolute(given) ? pathToFileURL(given).href : given.toString();
  if (!module.startsWith("file:")) {
    throw new CodeqError("invalid_field", `the module must be an absolute path or a file URL, not ${module}`, { field: "module" });
  }
  return { ...settings, module };
}

interface Running {
  job: Job;
  resolve: (result: unknown) => void;
  reject: (error: unknown) => void;
}

/** A child with its task. Between tasks, it is in the list `idle`. */
class Runner {
  readonly #settings: Settings;
  readonly #idle: Runner[];
  readonly #child: Child;
  #running: Running | undefined;
  /** The time limit of the task or, between tasks, that of idleness. */
  #limit: NodeJS.Timeout | undefined;
  #killing: NodeJS.Timeout | undefined;

  constructor(settings: Settings, idle: Runner[]) {
    this.#settings = settings;
    this.#idle = idle;
    this.#child = (settings.mode === "process" ? startProcess : startThread)({
      message: (message) => { this.#receive(message); },
      ended: (error) => { this.#kill(error); },
    });
  }

  run(payload: unknown, job: Job): Promise<unknown> {
    const { module, name, timeoutMs } = this.#settings;
    const { id, queue, attempt, maxAttempts, createdAt, labels, batchId, dependsOn, scheduleId, scheduledFor, trace } = job;
    const data = { id, queue, attempt, maxAttempts, createdAt, labels, batchId, dependsOn, scheduleId, scheduledFor, trace };
    return new Promise((resolve, reject) => {
      this.#running = { job, resolve, reject };
      clearTimeout(this.#limit);
      if (timeoutMs <= TIMER_MAX_MS) {
        this.#limit = setTimeout(() => { this.#kill(new Error(`the handler was killed after its time limit of ${timeoutMs} ms`)); }, timeoutMs);
      }
      job.signal.addEventListener("abort", this.#interrupt);
      try {
        job.signal.throwIfAborted();
        this.#child.send({ type: "run", module, name, payload, job: data });
      } catch (error) {
        this.#kill(error);
      }
    });
  }

  readonly #interrupt = (): void => {
    const { interruption = "stopping", signal } = this.#running!.job;
    this.#child.send({ type: "interrupt", reason: interruption });
    // After the time limit, the next attempt can start at once.
    this.#killing = setTimeout(() => { this.#kill(signal.reason); }, interruption === "timeout" ? 0 : this.#settings.killMs);
  };

  #receive(message: FromChild): void {
    if (!this.#running) return;
    const { job, resolve, reject } = this.#running;
    try {
      if (message.type === "progress") job.progress(message.percent, message.text).catch(() => undefined);
      else if (message.type === "attach") job.attach(message.artifact);
      else if (message.type === "returned") resolve(parse(message.json, true));
      else reject(receiveError(message.error));
    } catch (error) {
      this.#kill(error);
      return;
    }
    if (message.type !== "returned" && message.type !== "threw") return;
    this.#detach();
    if (message.memoryBytes > this.#settings.memoryMaxBytes) {
      this.#kill(undefined);
      return;
    }
    this.#idle.push(this);
    this.#limit = setTimeout(() => { this.#kill(undefined); }, IDLE_MAX_MS).unref();
  }

  #detach(): void {
    clearTimeout(this.#limit);
    clearTimeout(this.#killing);
    this.#running?.job.signal.removeEventListener("abort", this.#interrupt);
    this.#running = undefined;
  }

  /** Ends the child for good. Its task, if it has one, fails with `error`. */
  #kill(error: unknown): void {
    this.#running?.reject(error);
    this.#detach();
    this.#child.kill();
    const place = this.#idle.indexOf(this);
    if (place >= 0) this.#idle.splice(place, 1);
  }
}

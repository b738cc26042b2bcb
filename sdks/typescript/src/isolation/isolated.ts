/** Handlers in processes or threads of their own. Each runs one task at a time, so a crash or a hang fails only that task. */
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";

import { checkNames, checkNumber } from "../checks.js";
import { CodeqError, InterruptedError, ReleaseError } from "../errors.js";
import type { Handler } from "../handlers.js";
import { LINK, type LinkedJob, LOG } from "../job-calls.js";
import { parse } from "../json.js";
import { withDetails, withType } from "../stacks.js";
import { TIMER_MAX_MS } from "../time.js";
import { type Child, startProcess, startThread } from "./child.js";
import { perform } from "./link.js";
import { type Ending, type FromChild, type LinkRequest, receiveError } from "./messages.js";

export interface IsolationOptions {
  /** The name under which the module exports the handler. Default: `default`. */
  name?: string;
  /** A thread starts faster, but a crash of native code ends the whole process. Default: `process`. */
  mode?: "process" | "thread";
  /** Kills a handler that runs longer, and fails its attempt. The start and the import do not count. Default: no limit. */
  timeoutMs?: number;
  /** Kills a process or thread that takes longer to start and to import the module. Default: 60 000. */
  startMs?: number;
  /**
   * How long a task may continue after an uncaught exception of an earlier task in its process or thread. Then it returns
   * to its queue, and the attempt does not count. Default: 600 000.
   */
  finishMs?: number;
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
  const { startMs = 60_000, finishMs = 600_000 } = options;
  const settings = { name, mode, timeoutMs, startMs, finishMs, killMs, memoryMaxBytes };
  checkNames(options, settings);
  checkNumber("timeoutMs", timeoutMs, 1);
  checkNumber("startMs", startMs, 1);
  checkNumber("finishMs", finishMs, 0, TIMER_MAX_MS);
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
  job: LinkedJob;
  resolve: (result: unknown) => void;
  reject: (error: unknown) => void;
}

/** A child with its task. Between tasks, it is in the list `idle`. */
class Runner {
  readonly #settings: Settings;
  readonly #idle: Runner[];
  readonly #child: Child;
  #running: Running | undefined;
  /** Whether the child has imported the module. Node.js never repeats an import that has failed. */
  #isLoaded = false;
  /** The time limit of the start, of the task or, between tasks, of idleness. */
  #limit: NodeJS.Timeout | undefined;
  #killing: NodeJS.Timeout | undefined;
  /** Set after a stray exception: the running task is the child's last one. */
  #finishing: NodeJS.Timeout | undefined;

  constructor(settings: Settings, idle: Runner[]) {
    this.#settings = settings;
    this.#idle = idle;
    this.#child = (settings.mode === "process" ? startProcess : startThread)({
      message: (message) => { this.#receive(message); },
      ended: (error) => { this.#kill(error); },
    });
  }

  run(payload: unknown, job: LinkedJob): Promise<unknown> {
    const { module, name } = this.#settings;
    const { id, queue, attempt, maxAttempts, createdAt, labels, batchId, dependsOn, scheduleId, scheduledFor, trace } = job;
    const data = { id, queue, attempt, maxAttempts, createdAt, labels, batchId, dependsOn, scheduleId, scheduledFor, trace };
    const { state = new Map<string, string>(), steps = new Set<string>(), settings = { hasBigints: false } } = job[LINK]?.() ?? {};
    return new Promise((resolve, reject) => {
      this.#running = { job, resolve, reject };
      this.#setLimit();
      job.signal.addEventListener("abort", this.#interrupt);
      try {
        job.signal.throwIfAborted();
        this.#child.send({ type: "run", module, name, payload, job: data, link: { state, steps, settings } });
      } catch (error) {
        this.#kill(error);
      }
    });
  }

  #setLimit(): void {
    const { mode, timeoutMs, startMs } = this.#settings;
    const [limitMs, type, text] = this.#isLoaded
      ? ([timeoutMs, "HandlerTimeout", `the handler was killed after its time limit of ${timeoutMs} ms`] as const)
      : ([startMs, "HandlerStartTimeout", `the ${mode} of the handler did not import its module within ${startMs} ms (startMs)`] as const);
    clearTimeout(this.#limit);
    if (limitMs <= TIMER_MAX_MS) this.#limit = setTimeout(() => { this.#kill(withType(new Error(text), type)); }, limitMs);
  }

  readonly #interrupt = (): void => {
    const { interruption = "stopping" } = this.#running!.job;
    this.#child.send({ type: "interrupt", reason: interruption });
    // After the time limit, the next attempt can start at once.
    const killMs = interruption === "timeout" ? 0 : this.#settings.killMs;
    this.#killing = setTimeout(() => { this.#kill(withType(new InterruptedError(interruption), "HandlerKilled")); }, killMs);
  };

  #receive(message: FromChild): void {
    if (message.type === "stray") {
      this.#stray(message);
      return;
    }
    if (!this.#running) return;
    const { job } = this.#running;
    try {
      switch (message.type) {
        case "loaded":
          this.#isLoaded = true;
          this.#setLimit();
          break;
        case "progress":
          job.progress(message.percent, message.text).catch(() => undefined);
          break;
        case "log":
          job[LOG]?.(message.lines);
          break;
        case "attach":
          job.attach(message.artifact);
          break;
        case "request":
          void this.#perform(this.#running, message);
          break;
        case "uncaught": {
          const error = new Error(`the ${this.#settings.mode} of the handler failed`, { cause: receiveError(message.error) });
          this.#kill(withDetails(error, message.error.details));
          break;
        }
        default:
          this.#end(this.#running, message);
      }
    } catch (error) {
      this.#kill(error);
    }
  }

  async #perform(running: Running, request: LinkRequest): Promise<void> {
    const answer = await perform(running.job[LINK]?.(), request);
    if (this.#running === running) this.#child.send(answer);
  }

  #end({ resolve, reject }: Running, ending: Ending): void {
    if (ending.type === "returned") resolve(parse(ending.json, true));
    else reject(receiveError(ending.error));
    this.#detach();
    if (!this.#isLoaded || this.#finishing || ending.memoryBytes > this.#settings.memoryMaxBytes) {
      this.#kill(undefined);
      return;
    }
    this.#idle.push(this);
    this.#limit = setTimeout(() => { this.#kill(undefined); }, IDLE_MAX_MS).unref();
  }

  /** The running task needs a limit, because it may wait for the code that threw, for example that of a shared connection. */
  #stray({ error, owner }: FromChild & { type: "stray" }): void {
    const { mode, module, finishMs } = this.#settings;
    const origin = owner ? `task ${owner.id} (${owner.queue}) threw after its end` : `${module} threw between tasks`;
    console.error(`codeq: code of ${origin}, its ${mode} is replaced:`, error.details.errorStack ?? error.stack ?? error.message);
    if (this.#running) this.#finishing ??= setTimeout(() => { this.#giveBack(); }, finishMs);
    else this.#kill(undefined);
  }

  #giveBack(): void {
    const text = `task ${this.#running!.job.id} returns to its queue, because it did not end within finishMs after a stray exception`;
    console.error(`codeq: ${text}`);
    this.#kill(new ReleaseError(text));
  }

  #detach(): void {
    clearTimeout(this.#limit);
    clearTimeout(this.#killing);
    clearTimeout(this.#finishing);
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

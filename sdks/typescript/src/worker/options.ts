/** The options and the handlers of a worker, checked and with their defaults. */
import type { DeclaredSchedule } from "../api/schedules.js";
import { checkNames, checkNumber } from "../checks.js";
import { CodeqError } from "../errors.js";
import type { Handler } from "../handlers.js";
import { instanceName } from "../identity.js";
import { log, type WorkerEvent } from "./events.js";
import { checkSize } from "./many.js";

/** Options of a worker. */
export interface WorkerOptions {
  /** Number of handlers that run at once. Default: 10. */
  concurrency?: number;
  /** Length of the leases. If the process dies, another worker gets its tasks after this time. Default: 30 000. */
  leaseMs?: number;
  /** How long running handlers may continue after `stop`. Default: 25 000. */
  graceMs?: number;
  /** How long handlers may continue after their signals were aborted. Default: 3 000. */
  stopMs?: number;
  /** Fails the attempts that a stop interrupts, as a crash would, instead of returning their tasks. Default: false. */
  countInterrupted?: boolean;
  /** Calls `stop` on the first SIGTERM or SIGINT, and returns the running tasks on the second. Default: false. */
  stopOnSignals?: boolean;
  /**
   * How long a thread keeps the leases while code blocks the event loop. After it, other workers get the tasks. With 0, the
   * worker starts no thread. Default: 600 000.
   */
  blockedMs?: number;
  /** The name of this process, which `maxConsumers` of a queue counts. Default: `HOST:PID`. */
  instance?: string;
  /** The members of the handlers' object that are queues. They can be methods of its class. Default: its own members. */
  queues?: readonly string[];
  /** The name under which the worker declares `schedules`. All versions of an application use the same one. */
  owner?: string;
  /** All schedules of `owner`. The worker declares them while it runs, and the server deletes the owner's others. */
  schedules?: readonly DeclaredSchedule[];
  /** Receives the events of the worker. Default: writes them to standard error. */
  onEvent?: (event: WorkerEvent) => void;
}

export type Settings = Required<Omit<WorkerOptions, "queues" | "owner" | "schedules">>;

const MISTAKES = { lockDuration: "leaseMs", slots: "concurrency", limiter: "the policy of the queue" };

export function settingsOf(options: WorkerOptions): Settings {
  const defaults: Settings = {
    concurrency: 10,
    leaseMs: 30_000,
    graceMs: 25_000,
    // Both times together end before the 30 s after which Kubernetes kills a process.
    stopMs: 3_000,
    countInterrupted: false,
    stopOnSignals: false,
    blockedMs: 600_000,
    instance: instanceName(),
    onEvent: log,
  };
  checkNames(options, { ...defaults, queues: true, owner: true, schedules: true }, MISTAKES);
  const settings = { ...defaults, ...Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)) };
  checkNumber("concurrency", settings.concurrency, 1);
  checkNumber("leaseMs", settings.leaseMs, 1);
  checkNumber("graceMs", settings.graceMs, 0);
  checkNumber("stopMs", settings.stopMs, 0);
  checkNumber("blockedMs", settings.blockedMs, 0);
  if (!/^[A-Za-z0-9._:-]{0,64}$/.test(settings.instance)) {
    const text = "instance must have at most 64 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'";
    throw new CodeqError("invalid_field", text, { field: "instance" });
  }
  return { ...settings, concurrency: Math.floor(settings.concurrency) };
}

/** Returns the handlers by queue, bound to their object. */
export function handlersOf(owner: object, concurrency: number, queues: readonly string[] = Object.keys(owner)): Map<string, Handler> {
  if (queues.length === 0) {
    const text = "the worker has no handler; pass one for each queue, or name the methods of a class in the option queues";
    throw new CodeqError("invalid_field", text, { field: "handlers" });
  }
  const handlers = new Map<string, Handler>();
  for (const queue of queues) {
    const handler: unknown = Reflect.get(owner, queue);
    if (typeof handler !== "function") {
      throw new CodeqError("invalid_field", `the handler of the queue ${queue} is not a function`, { field: `handlers.${queue}` });
    }
    checkSize(queue, handler, concurrency);
    handlers.set(queue, (handler as Handler).bind(owner));
  }
  return handlers;
}

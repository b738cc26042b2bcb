/** Claims as many tasks as there are free slots. While no task is ready, the claim waits at the server. */
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import { CodeqError } from "../errors.js";
import { isUnknown, pauseAfterLossMs, pauseMs } from "../repeat.js";
import type { TaskRecord } from "../task.js";
import type { WorkerEvent } from "./events.js";
import type { Claim, Keeper } from "./keeper.js";
import type { Settings } from "./options.js";
import type { Slots } from "./slots.js";

/** Limit of tasks in a claim without a backlog. Workers therefore share a small burst of tasks. */
const CLAIM_MAX = 10;
/** Default limit of tasks in a claim on the server. */
const LARGE_CLAIM_MAX = 100;
/** Default limit of queues in a claim on the server. */
const QUEUES_MAX = 100;
/** Limit of concurrent claims. */
const CLAIMERS_MAX = 4;
/** Time that the claim of an idle worker waits at the server. A worker that stops awaits its claims. */
const IDLE_WAIT_MS = 2_000;
/** Time that the claim of a busy worker waits. */
const BUSY_WAIT_MS = 200;
/** A worker is busy for this time after it got a task. */
const BUSY_MS = 1_000;

/** What claims need of their worker. */
export interface Claimant {
  readonly queues: readonly string[];
  readonly settings: Settings;
  readonly keeper: Keeper;
  readonly slots: Slots;
  /** Aborted when the worker claims no more tasks. */
  readonly draining: AbortSignal;
  /** Whether a refused token may be followed by another one. */
  readonly isTokenRenewed: boolean;
  /** The number of the client's endpoints. */
  readonly servers: number;
  /** Receives a task together with one slot. */
  start(task: TaskRecord): void;
  emit(event: WorkerEvent): void;
  refused(error: CodeqError): void;
  /** An operator drains the process. */
  drained(): void;
}

export class Claims {
  readonly #worker: Claimant;
  /** The queues, divided among claims. The groups take turns. */
  readonly #groups: string[][] = [];
  #turn = 0;
  #emptyInARow = 0;
  #busyUntil = -Infinity;
  #wasAccepted = false;
  #isDisconnected = false;

  constructor(worker: Claimant) {
    this.#worker = worker;
    const { queues } = worker;
    for (let start = 0; start < queues.length; start += QUEUES_MAX) this.#groups.push(queues.slice(start, start + QUEUES_MAX));
  }

  /** Claims tasks until the worker stops. */
  async run(): Promise<void> {
    const claimers = Math.min(Math.ceil(this.#worker.settings.concurrency / CLAIM_MAX), CLAIMERS_MAX);
    await Promise.all(Array.from({ length: claimers }, () => this.#claimAll()));
  }

  async #claimAll(): Promise<void> {
    const { keeper, slots, draining } = this.#worker;
    for (let failures = 0, size = CLAIM_MAX; !draining.aborted; ) {
      const count = slots.take(size);
      if (count === 0) {
        await slots.changed();
        // Many slots become free in the same turn of the event loop. One claim fills them all.
        await nextTurn();
        continue;
      }
      let tasks: TaskRecord[] = [];
      try {
        tasks = await keeper.claim(this.#next(count, failures > 0));
        failures = 0;
        this.#accepted(tasks.length);
      } catch (error) {
        failures += 1;
        await this.#failed(CodeqError.from(error), failures);
      }
      size = nextSize(count, tasks.length);
      slots.release(count - tasks.length);
      for (const task of tasks) this.#worker.start(task);
      // Handlers that end at once free their slots for the next claim. A server in memory lets no other code run either.
      await nextTurn();
    }
  }

  #next(count: number, isAfterFailure: boolean): Claim {
    const { leaseMs, instance } = this.#worker.settings;
    const commands = this.#groups[this.#turn % this.#groups.length];
    this.#turn += 1;
    // Without a wait, the server answers at once, which shows that an outage is over.
    const waitMs = isAfterFailure ? 0 : this.#waitMs();
    const order = this.#worker.queues.length > 1 ? "priority" : undefined;
    const times = { leaseSeconds: leaseMs / 1000, waitSeconds: waitMs / 1000 };
    return { json: JSON.stringify({ commands, count, order, instance, ...times }), waitMs };
  }

  #waitMs(): number {
    // The first claim shows whether there is a backlog.
    if (!this.#wasAccepted) return 0;
    // A waiting claim keeps its slots from the other groups, so it waits briefly, and only if all groups are empty.
    if (this.#groups.length > 1) return this.#emptyInARow < this.#groups.length ? 0 : BUSY_WAIT_MS;
    return performance.now() < this.#busyUntil ? BUSY_WAIT_MS : IDLE_WAIT_MS;
  }

  #accepted(count: number): void {
    this.#wasAccepted = true;
    this.#emptyInARow = count === 0 ? this.#emptyInARow + 1 : 0;
    if (count > 0) this.#busyUntil = performance.now() + BUSY_MS;
    if (this.#isDisconnected) this.#worker.emit({ type: "connected" });
    this.#isDisconnected = false;
  }

  async #failed(error: CodeqError, failures: number): Promise<void> {
    const { draining: signal, isTokenRenewed, servers } = this.#worker;
    if (signal.aborted) return;
    const { status = 503, code } = error;
    if (code === "worker_draining") {
      this.#worker.drained();
      return;
    }
    const isRenewing = status === 401 && isTokenRenewed && (this.#wasAccepted || code === "token_expired");
    if (status < 500 && status !== 408 && status !== 429 && !isRenewing) {
      this.#worker.refused(error);
      return;
    }
    // A single lost answer does not indicate an outage.
    if ((failures > 1 || error.definite) && !this.#isDisconnected) {
      this.#isDisconnected = true;
      this.#worker.emit({ type: "disconnected", error });
    }
    const named = error.retryAfterMs ?? 0;
    const wait = isUnknown(error) ? pauseAfterLossMs(failures, servers, named) : Math.max(pauseMs(failures), named);
    if (wait > 0) await sleep(wait, undefined, { signal }).catch(() => undefined);
  }
}

/** Returns the number of slots that the next claim may take. Claims grow while they return full. */
function nextSize(count: number, received: number): number {
  return Math.max(CLAIM_MAX, Math.min(received === count ? 2 * count : received, LARGE_CLAIM_MAX));
}

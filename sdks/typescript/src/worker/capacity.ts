/** What a worker does when the server has no capacity for a request of a leased task. docs/internals/clients.md has the rules. */
import { type Call, type Called, type Calls, post } from "../calls.js";
import { CodeqError, releasingTask } from "../errors.js";
import { lacksCapacity, pauseMs } from "../repeat.js";
import type { TaskRecord } from "../task.js";

/** The time until workers can get a task that was released for a lack of capacity. */
export const RELEASE_DELAY_MS = 5_000;
/** How long a handler waits. It is short because the slot could run tasks that free capacity. */
const WAIT_MAX_MS = 10_000;
/** The end of a lease, at most a quarter of it, in which the worker no longer waits. */
const MARGIN_MAX_MS = 3_000;

/**
 * Repeats the requests of one attempt. A claim does not show the time limit of the queue, and another thread keeps the lease.
 * So this class extends the lease itself. The server grants no lease beyond the limit.
 */
export class Capacity {
  readonly #calls: Calls;
  readonly #task: TaskRecord;
  readonly #leaseMs: number;
  readonly #marginMs: number;
  readonly #ending = new AbortController();
  /** Until this time, the lease certainly leaves time for the release. */
  #safeUntil = -Infinity;

  /** `leaseMs` is the length that extensions ask for. */
  constructor(calls: Calls, task: TaskRecord, leaseMs: number) {
    this.#calls = calls;
    this.#task = task;
    this.#leaseMs = leaseMs;
    this.#marginMs = Math.min((task.leaseMs ?? leaseMs) / 4, MARGIN_MAX_MS);
  }

  /** Sends a request for the saved state or the children of the task. Waits for capacity for a short time. */
  async call<Body>(call: Call): Promise<Called<Body>> {
    const end = performance.now() + Math.min(call.retryMs ?? this.#calls.settings.retryMs, WAIT_MAX_MS);
    let isDefinite = true;
    for (let tries = 1; ; tries += 1) {
      try {
        return await this.#calls.call<Body>({ ...call, endsWithoutCapacity: true });
      } catch (error) {
        if (!(error instanceof CodeqError) || !lacksCapacity(error)) throw error;
        isDefinite &&= error.definite;
        if (!(await this.pause(error, tries, end))) throw releasingTask(CodeqError.of(error.toProblem(), isDefinite));
      }
    }
  }

  /** Pauses after `tries` refusals. Returns false if the pause would last until `end`, or the attempt is about to end. */
  async pause({ retryAfterMs = 0 }: { retryAfterMs?: number | undefined }, tries: number, end = Infinity): Promise<boolean> {
    const { signal } = this.#ending;
    const until = performance.now() + Math.max(retryAfterMs, pauseMs(tries));
    if (until >= end) return false;
    for (let now = performance.now(); !signal.aborted && !this.#calls.isClosed; now = performance.now()) {
      if (now >= until) return true;
      if (now >= this.#safeUntil) {
        const lengthMs = await this.#extend();
        if (lengthMs !== undefined && lengthMs < this.#marginMs * 1.5) return false;
        // Without an extension, the next try shows whether the lease is lost.
        this.#safeUntil = lengthMs === undefined ? until : now + lengthMs - this.#marginMs;
      }
      await this.#calls.pause(Math.max(Math.min(until, this.#safeUntil) - performance.now(), 0), signal);
    }
    return false;
  }

  /** Ends this and all later pauses. */
  stop(): void {
    this.#ending.abort();
  }

  async #extend(): Promise<number | undefined> {
    const { id: taskId, leaseToken } = this.#task;
    const body = JSON.stringify({ heartbeats: [{ taskId, leaseToken, extendSeconds: this.#leaseMs / 1000 }] });
    const call = post("/v1/codeq/tasks/batch/heartbeat", body, { retryMs: 0, timeoutMs: this.#marginMs, isPatient: true });
    try {
      return (await this.#calls.call<{ results: { leaseMs?: number }[] }>(call)).body.results[0]?.leaseMs;
    } catch {
      return undefined;
    }
  }
}

/**
 * Waits for the results of tasks. Each of the first waits has a request that waits at the server. Further waits share
 * requests that list many tasks, if they have the same token. So any number of waits leaves connections for other calls.
 */
import type { Calls } from "./calls.js";
import { checkNumber } from "./checks.js";
import { CodeqError, TaskError } from "./errors.js";
import { isEnded, type ResultOptions, type TaskRecord, taskPath } from "./task.js";
import { TIMER_MAX_MS } from "./time.js";

/** Longest time that a server waits for a result. */
const WAIT_MAX_MS = 60_000;
/** Limit of requests that wait at the server. */
const WAITING_MAX = 128;
/** Pause between two rounds of lists. */
const ROUND_MS = 250;
/** Limit of tasks in a list. */
const LIST_MAX = 100;

interface Ended {
  task: TaskRecord;
  result: { status: string; result?: unknown; error?: string };
}

/** A wait without a request of its own. */
interface Watch {
  id: string;
  /** The token of its caller. Lists omit the task until it is known. */
  token?: string;
  wake: () => void;
}

export class Results {
  readonly #calls: Calls;
  readonly #watches = new Set<Watch>();
  #waiting = 0;
  #isListing = false;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  async wait(id: string, { timeoutMs = Infinity, signal }: ResultOptions): Promise<unknown> {
    checkNumber("timeoutMs", timeoutMs, 0);
    const end = performance.now() + timeoutMs;
    for (;;) {
      const isWaiting = this.#waiting < WAITING_MAX;
      if (isWaiting) this.#waiting += 1;
      else await this.#watch(id, end - performance.now(), signal);
      try {
        const left = Math.max(end - performance.now(), 0);
        const waitMs = isWaiting ? Math.min(left, WAIT_MAX_MS) : 0;
        const path = `${taskPath(id)}/result?waitSeconds=${(waitMs / 1000).toFixed(3)}`;
        // An outage may begin at the end of the wait. With 0, the attempt would have no limit but that of the client.
        const retryMs = Math.max(Math.min(left, waitMs + this.#calls.settings.retryMs), timeoutMs === Infinity ? 0 : 1);
        const { body } = await this.#calls.call<Ended>({ method: "GET", path, isIdempotent: true, waitMs, retryMs, signal });
        if (body.result.status === "COMPLETED") return body.result.result;
        throw new TaskError(id, body.task.state, body.result.error ?? body.task.error ?? "", body.task);
      } catch (error) {
        const isOpen = error instanceof CodeqError && error.code === "result_not_found";
        if (!isOpen || performance.now() >= end) throw error;
      } finally {
        if (isWaiting) this.#waiting -= 1;
      }
    }
  }

  /** Waits until a list no longer shows the task as open, the time is over or `signal` is aborted. */
  #watch(id: string, longestMs: number, signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", wake);
        this.#watches.delete(watch);
        resolve();
      };
      const watch: Watch = { id, wake };
      const timer = setTimeout(wake, Math.min(Math.max(longestMs, 0), TIMER_MAX_MS));
      signal?.addEventListener("abort", wake);
      this.#watches.add(watch);
      void this.#calls.callerToken().then((token) => {
        if (typeof token === "string") watch.token = token;
        else wake();
      });
      if (!this.#isListing) void this.#listAll();
    });
  }

  async #listAll(): Promise<void> {
    this.#isListing = true;
    while (this.#watches.size > 0) {
      await this.#calls.pause(ROUND_MS);
      for (const [token, watches] of Map.groupBy(this.#watches, (watch) => watch.token)) {
        if (token === undefined) continue;
        for (let start = 0; start < watches.length; start += LIST_MAX) await this.#list(watches.slice(start, start + LIST_MAX), token);
      }
    }
    this.#isListing = false;
  }

  async #list(watches: readonly Watch[], token: string): Promise<void> {
    const open = new Set<string>();
    try {
      const path = `/v1/codeq/tasks?limit=${LIST_MAX}${watches.map(({ id }) => `&ids=${encodeURIComponent(id)}`).join("")}`;
      const call = { method: "GET", path, isIdempotent: true, retryMs: 0, token, isShared: true } as const;
      const { body } = await this.#calls.call<{ tasks: TaskRecord[] }>(call);
      for (const task of body.tasks) if (!isEnded(task)) open.add(task.id);
    } catch {
      // Each wait reads its own task, and gets its own error.
    }
    for (const { id, wake } of watches) if (!open.has(id)) wake();
  }
}

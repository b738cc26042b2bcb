/**
 * Extends the leases of all tasks in progress, many in a request. Extends each lease after a third of its granted length and
 * retries until that succeeds.
 *
 * A lease counts as lost if the server says so, or if the worker could not extend it within nine tenths of its length: a worker without a
 * connection must not assume that it still holds the task. The length counts from the sending of the last granted request.
 * A lease that lasts until the time limit of its attempt needs no extension, so its end counts as that limit.
 */
import { type Calls, post } from "../calls.js";
import { CodeqError, type Interruption, type Problem } from "../errors.js";
import { isUnknown } from "../repeat.js";
import type { TaskRecord } from "../task.js";

/** Limit of leases in a request. */
const BATCH_MAX = 100;
/** Number of checks within the length of a lease. */
const LOOKS = 12;
const LOOK_MIN_MS = 20;
const LOOK_MAX_MS = 5_000;
/** Time that the answer to an extension gets at least, before the worker tries another server. */
const ANSWER_MIN_MS = 2_000;
/** An attempt fails this long before its time limit, so that the server gets the cause before the lease ends. */
export const BEFORE_LIMIT_MS = 100;

/** Receives the reason for which the handler of the lease `key` should stop. */
export type Interrupt = (key: string, reason: Interruption) => void;

/** The lease of a task in progress. */
interface Lease {
  readonly key: string;
  readonly task: string;
  readonly token: string | undefined;
  lengthMs: number;
  /** The time from which the length counts. */
  since: number;
  /** The time at which the attempt reaches its time limit. */
  readonly limitAt: number;
  /** The latest end that was granted. A slow answer makes an extension seem to shorten the lease. */
  endAt: number;
  /** Whether an extension is in flight. */
  isAsking: boolean;
  isLost: boolean;
}

type Item = { leaseMs: number; cancelRequested?: boolean; code?: undefined } | Problem;

/** Identifies a lease. A worker can hold a task again while the handler of its lost lease still runs. */
export function leaseKey({ id, leaseToken = "" }: TaskRecord): string {
  return `${id} ${leaseToken}`;
}

/** Whether the server refused a request because the lease has ended. */
export function isLeaseLost(error: unknown): boolean {
  const codes = ["lease_lost", "not_in_progress", "not_owner", "task_not_found"];
  return error instanceof CodeqError && codes.includes(error.code);
}

function lastsUntilLimit({ endAt, limitAt }: Lease): boolean {
  return endAt >= limitAt - BEFORE_LIMIT_MS;
}

export class Leases {
  readonly #calls: Calls;
  readonly #leaseMs: number;
  readonly #interrupt: Interrupt;
  readonly #held = new Map<string, Lease>();
  #timer: NodeJS.Timeout | undefined;
  /** The time of the next check. */
  #lookAt = Infinity;

  constructor(calls: Calls, leaseMs: number, interrupt: Interrupt) {
    this.#calls = calls;
    this.#leaseMs = leaseMs;
    this.#interrupt = interrupt;
  }

  hold(task: TaskRecord): void {
    const key = leaseKey(task);
    const lengthMs = task.leaseMs ?? this.#leaseMs;
    const since = performance.now();
    const limitAt = since + (task.attemptTimeoutSeconds ?? Infinity) * 1000;
    const endAt = since + lengthMs;
    this.#held.set(key, { key, task: task.id, token: task.leaseToken, lengthMs, since, limitAt, endAt, isAsking: false, isLost: false });
    this.#lookSoon(lengthMs, since);
  }

  forget(key: string): void {
    this.#held.delete(key);
  }

  /** Extends none of the present leases any more, and interrupts their handlers. Returns their number. */
  giveUp(): number {
    const leases = [...this.#held.values()];
    for (const lease of leases) this.#lose(lease);
    this.#held.clear();
    return leases.length;
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#held.clear();
  }

  /** Plans the next check early enough for a lease of `lengthMs`. */
  #lookSoon(lengthMs: number, now: number): void {
    const pause = Math.min(Math.max(lengthMs / LOOKS, LOOK_MIN_MS), LOOK_MAX_MS);
    if (now + pause >= this.#lookAt) return;
    this.#lookAt = now + pause;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => { this.#look(); }, pause);
  }

  #look(): void {
    this.#lookAt = Infinity;
    const now = performance.now();
    const due: Lease[] = [];
    for (const lease of this.#held.values()) {
      if (lease.isLost) continue;
      const age = now - lease.since;
      if (lastsUntilLimit(lease) ? now >= lease.limitAt : age >= lease.lengthMs * 0.9) this.#lose(lease);
      else if (age >= lease.lengthMs / 3 && !lease.isAsking) due.push(lease);
      this.#lookSoon(lease.lengthMs, now);
    }
    while (due.length > 0) void this.#extend(due.splice(0, BATCH_MAX), now);
  }

  async #extend(leases: readonly Lease[], sent: number): Promise<void> {
    for (const lease of leases) lease.isAsking = true;
    try {
      const unknown = await this.#ask(leases, sent);
      if (unknown.length > 0) await this.#ask(unknown, performance.now());
    } catch {
      // The next check repeats the request until the leases expire.
    } finally {
      for (const lease of leases) lease.isAsking = false;
    }
  }

  /** Sends one request. Returns the leases whose extension has an unknown outcome. */
  async #ask(leases: readonly Lease[], sent: number): Promise<Lease[]> {
    const shortest = Math.min(...leases.map((lease) => lease.lengthMs));
    const extendSeconds = this.#leaseMs / 1000;
    const heartbeats = leases.map(({ task, token }) => ({ taskId: task, leaseToken: token, extendSeconds }));
    const times = { retryMs: shortest / 6, timeoutMs: Math.max(shortest / 3, ANSWER_MIN_MS), isPatient: true };
    const call = post("/v1/codeq/tasks/batch/heartbeat", JSON.stringify({ heartbeats }), times);
    const items = (await this.#calls.call<{ results: Item[] }>(call)).body.results;
    for (const [place, lease] of leases.entries()) this.#answered(lease, sent, items[place]);
    return leases.filter((_, place) => {
      const item = items[place];
      return item?.code !== undefined && isUnknown(item);
    });
  }

  #answered(lease: Lease, sent: number, item: Item | undefined): void {
    // The outcome may have ended the lease in the meantime.
    if (!item || !this.#held.has(lease.key)) return;
    if (item.code !== undefined) {
      if (isLeaseLost(CodeqError.of(item))) this.#lose(lease);
      return;
    }
    lease.since = sent;
    lease.lengthMs = item.leaseMs;
    lease.endAt = Math.max(lease.endAt, sent + item.leaseMs);
    this.#lookSoon(lease.lengthMs, performance.now());
    if (item.cancelRequested) this.#interrupt(lease.key, "cancelled");
  }

  #lose(lease: Lease): void {
    lease.isLost = true;
    // The server counts the time limit from the claim, so it can reach it before the timer of the attempt does.
    const hasExpired = performance.now() >= lease.since + lease.lengthMs;
    this.#interrupt(lease.key, hasExpired && lastsUntilLimit(lease) ? "timeout" : "lease_lost");
  }
}

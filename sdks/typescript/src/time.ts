/** Waits with a time limit. */
import * as timers from "node:timers";

/** Node.js runs a longer timer after 1 ms. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

/** Returns the value of `promise`, or `undefined` after `longestMs`. */
export async function within<Value>(promise: Promise<Value>, longestMs: number): Promise<Value | undefined> {
  let timer: NodeJS.Timeout | undefined;
  const over = new Promise<undefined>((resolve) => {
    timer = setTimeout(resolve, Math.min(longestMs, TIMER_MAX_MS), undefined);
  });
  try {
    return await Promise.race([promise, over]);
  } finally {
    clearTimeout(timer);
  }
}

type Signals = readonly (AbortSignal | undefined)[];

/** Waits for `ms`, or until a signal is aborted. */
export async function pause(ms: number, ...signals: Signals): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const over = new Promise((resolve) => (timer = timers.setTimeout(resolve, Math.min(ms, TIMER_MAX_MS))));
  await unlessAborted(over, signals);
  timers.clearTimeout(timer);
}

/** Returns the value of `promise`, or `undefined` as soon as a signal is aborted. */
export function unlessAborted<Value>(promise: Promise<Value>, signals: Signals): Promise<Value | undefined> {
  return new Promise((resolve, reject) => {
    const end = (): void => {
      for (const signal of signals) signal?.removeEventListener("abort", end);
      resolve(undefined);
    };
    for (const signal of signals) signal?.addEventListener("abort", end);
    void promise.then(resolve, reject).then(end);
    if (signals.some((signal) => signal?.aborted)) end();
  });
}

/** A timer that is later than this shows a blocked event loop. */
const LATE_MS = 1_000;

/**
 * The time limit of input or output. What has arrived while the event loop was blocked gets time to be read. A deadline
 * that is set keeps the process alive.
 *
 * All deadlines share one timer, which stays when they are cleared. Nearly all of them are, and a timer for each would
 * cost a large part of a request's processor time.
 */
export class Deadline {
  static readonly #set = new Set<Deadline>();
  static #timer: NodeJS.Timeout | undefined;
  static #timerAt = Infinity;
  readonly #expire: () => void;
  #dueAt = 0;

  constructor(expire: () => void) {
    this.#expire = expire;
  }

  set(longestMs: number): void {
    const now = performance.now();
    this.#dueAt = now + Math.min(longestMs, TIMER_MAX_MS - 1);
    Deadline.#set.add(this);
    Deadline.#checkBy(this.#dueAt, now);
  }

  clear(): void {
    Deadline.#set.delete(this);
    if (Deadline.#set.size === 0) Deadline.#timer?.unref();
  }

  static #checkBy(time: number, now: number): void {
    if (time >= Deadline.#timerAt) {
      Deadline.#timer?.ref();
      return;
    }
    timers.clearTimeout(Deadline.#timer);
    Deadline.#timerAt = time;
    // The global function may be the fake of a test, and this timer would outlive it.
    Deadline.#timer = timers.setTimeout(() => { Deadline.#check(); }, Math.ceil(time - now));
  }

  static #check(): void {
    const now = performance.now();
    Deadline.#timerAt = Infinity;
    for (const deadline of Deadline.#set) {
      if (deadline.#dueAt > now) {
        Deadline.#checkBy(deadline.#dueAt, now);
      } else if (now - deadline.#dueAt > LATE_MS) {
        deadline.set(LATE_MS);
      } else {
        deadline.clear();
        deadline.#expire();
      }
    }
  }
}

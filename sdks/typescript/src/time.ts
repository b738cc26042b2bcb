/** Waits with a time limit. */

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

/** A timer that is later than this shows a blocked event loop. */
const LATE_MS = 1_000;

/** The time limit of input or output. What has arrived while the event loop was blocked gets time to be read. */
export class Deadline {
  readonly #expire: () => void;
  #timer: NodeJS.Timeout | undefined;
  #dueAt = 0;

  constructor(expire: () => void) {
    this.#expire = expire;
  }

  set(longestMs: number): void {
    const ms = Math.min(longestMs, TIMER_MAX_MS);
    clearTimeout(this.#timer);
    this.#dueAt = performance.now() + ms;
    this.#timer = setTimeout(this.#check, ms);
  }

  clear(): void {
    clearTimeout(this.#timer);
  }

  readonly #check = (): void => {
    if (performance.now() - this.#dueAt > LATE_MS) this.set(LATE_MS);
    else this.#expire();
  };
}

/**
 * The slots of a worker. A claim takes free slots, and each of its tasks keeps one while its handler runs. No task is
 * claimed in advance, because it would lose an attempt if the process crashed.
 *
 * As many results as there are slots can be under way without one. The next claim then travels at the same time, and
 * they can share a write to the server's disk. Further results keep their slots.
 */
export class Slots {
  readonly #count: number;
  #free: number;
  /** Number of results that are under way. */
  #unreported = 0;
  readonly #waiting: (() => void)[] = [];

  constructor(count: number) {
    this.#count = count;
    this.#free = count;
  }

  /** Takes at most `max` slots, and returns their number. */
  take(max: number): number {
    const count = Math.min(this.#free, max);
    this.#free -= count;
    return count;
  }

  release(count: number): void {
    this.#free += count;
    if (count > 0) this.wake();
  }

  /** The handler in a slot has returned a result. */
  completed(): void {
    this.#unreported += 1;
    if (this.#unreported <= this.#count) this.release(1);
  }

  /** The report of a result has ended. */
  reported(): void {
    if (this.#unreported > this.#count) this.release(1);
    this.#unreported -= 1;
  }

  /** Waits for the next call of `release` or `wake`. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  wake(): void {
    if (this.#waiting.length > 0) for (const wake of this.#waiting.splice(0)) wake();
  }
}

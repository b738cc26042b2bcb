/** The slots of a worker. A claim takes free slots, and each of its tasks keeps one while its handler runs. */
export class Slots {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(count: number) {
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

  /** Waits for the next call of `release` or `wake`. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  wake(): void {
    if (this.#waiting.length > 0) for (const wake of this.#waiting.splice(0)) wake();
  }
}

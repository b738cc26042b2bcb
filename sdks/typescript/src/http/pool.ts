/** The connections to one server. */
import { Connection, IDLE_MAX_MS } from "./connection.js";
import type { Address } from "./sockets.js";

/** Limit of connections. Further requests wait. */
const CONNECTIONS_MAX = 256;

/** A request that needs a connection. */
export interface Borrower {
  /** The borrower calls `giveBack` after the answer, or destroys the connection. */
  start(connection: Connection): void;
  failed(error: unknown): void;
}

export class Pool {
  readonly #address: Address;
  readonly #all = new Set<Connection>();
  /** The last one is used first, so that connections that are not needed expire. */
  #idle: Connection[] = [];
  readonly #waiting = new Set<Borrower>();
  #opening = 0;
  #sweep: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(address: Address) {
    this.#address = address;
  }

  borrow(borrower: Borrower): void {
    if (this.#isClosed) {
      borrower.failed(new Error("the client is closed"));
      return;
    }
    for (let connection = this.#idle.pop(); connection; connection = this.#idle.pop()) {
      if (connection.isUsable) {
        borrower.start(connection);
        return;
      }
      connection.destroy();
    }
    this.#waiting.add(borrower);
    this.#grow();
  }

  /** Forgets a borrower that no longer waits. */
  cancel(borrower: Borrower): void {
    this.#waiting.delete(borrower);
  }

  giveBack(connection: Connection): void {
    if (this.#isClosed || !connection.isUsable) {
      connection.destroy();
      return;
    }
    const borrower = this.#nextBorrower();
    if (borrower) {
      borrower.start(connection);
      return;
    }
    this.#idle.push(connection);
    this.#sweep ??= setTimeout(() => { this.#closeExpired(); }, IDLE_MAX_MS).unref();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#sweep);
    const error = new Error("the client is closed");
    for (let borrower = this.#nextBorrower(); borrower; borrower = this.#nextBorrower()) borrower.failed(error);
    for (const connection of this.#all) connection.destroy(error);
  }

  #nextBorrower(): Borrower | undefined {
    if (this.#waiting.size === 0) return undefined;
    const [first] = this.#waiting;
    this.#waiting.delete(first!);
    return first;
  }

  /** Opens a connection for each borrower that waits. */
  #grow(): void {
    while (this.#opening < this.#waiting.size && this.#opening + this.#all.size < CONNECTIONS_MAX) void this.#open();
  }

  async #open(): Promise<void> {
    this.#opening += 1;
    try {
      const connection: Connection = await Connection.open(this.#address, () => {
        this.#all.delete(connection);
        this.#grow();
      });
      this.#all.add(connection);
      this.giveBack(connection);
    } catch (error) {
      this.#nextBorrower()?.failed(error);
    }
    this.#opening -= 1;
    this.#grow();
  }

  #closeExpired(): void {
    const idle = this.#idle;
    this.#idle = [];
    this.#sweep = undefined;
    for (const connection of idle) this.giveBack(connection);
  }
}

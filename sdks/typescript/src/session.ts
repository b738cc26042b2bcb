/**
 * Producer sessions: the idempotency keys of tasks whose producer names none.
 *
 * A key is `codeq-session:SESSION:SEQUENCE:FLOOR`. `FLOOR` is the lowest sequence that the client may still send, so the
 * server can forget the keys below it. A server without sessions treats the text as an ordinary key.
 */
import { randomBytes } from "node:crypto";

export const SESSION_PREFIX = "codeq-session:";

/** The key of one creation. */
export interface SessionKey {
  readonly text: string;
  readonly session: Session;
  readonly sequence: number;
}

class Session {
  readonly id = Date.now().toString(16).padStart(12, "0") + randomBytes(10).toString("hex");
  readonly #unsettled = new Set<number>();
  #next = 1;
  #floor = 1;

  key(): SessionKey {
    const sequence = this.#next;
    this.#next += 1;
    this.#unsettled.add(sequence);
    return { text: `${SESSION_PREFIX}${this.id}:${sequence}:${this.#floor}`, session: this, sequence };
  }

  settle(sequence: number): void {
    this.#unsettled.delete(sequence);
    while (this.#floor < this.#next && !this.#unsettled.has(this.#floor)) this.#floor += 1;
  }
}

/** The keys of one client. */
export class Sessions {
  #current: Session | undefined;

  /** Returns a new key. The caller sends it at once, and then calls `end`. */
  key(): SessionKey {
    this.#current ??= new Session();
    return this.#current.key();
  }

  /**
   * Records that the client will not send `key` again. If the outcome is not definite, the key must stay bound. The
   * floor of its session can then never pass it, so later tasks get a new session.
   */
  end(key: SessionKey, isDefinite: boolean): void {
    if (isDefinite) key.session.settle(key.sequence);
    else if (this.#current === key.session) this.#current = undefined;
  }
}

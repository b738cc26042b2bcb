/**
 * Producer sessions: the keys of debounced tasks, and of tasks whose producer names none.
 *
 * A key is `codeq-session:SESSION:SEQUENCE:FLOOR`. `FLOOR` is the lowest sequence that the client may still send, so the
 * server can forget the keys below it. A server without sessions treats the text as an ordinary key.
 * A sequence has a random part, so that copies of a process use different keys; see docs/internals/clients.md.
 */
import { random32, randomHex } from "./random.js";

export const SESSION_PREFIX = "codeq-session:";

/** Number of sequences from which each creation draws its own. */
const SPAN = 2 ** 32;
/** The last creation of a session. A sequence must be below 2⁵³. */
const COUNT_MAX = 2 ** 21 - 1;

/** The key of one creation. */
export interface SessionKey {
  readonly text: string;
  readonly session: Session;
  readonly count: number;
}

class Session {
  readonly id = Date.now().toString(16).padStart(12, "0") + randomHex(20);
  readonly #unsettled = new Set<number>();
  #next = 1;
  #floor = 1;

  key(): SessionKey {
    const count = this.#next;
    this.#next += 1;
    this.#unsettled.add(count);
    const text = `${SESSION_PREFIX}${this.id}:${count * SPAN + random32()}:${this.#floor * SPAN}`;
    return { text, session: this, count };
  }

  settle(count: number): void {
    this.#unsettled.delete(count);
    while (this.#floor < this.#next && !this.#unsettled.has(this.#floor)) this.#floor += 1;
  }
}

/** The keys of one process for one cluster. */
export class Sessions {
  #current: Session | undefined;

  /** Returns a new key. The caller sends it at once, and then calls `end`. */
  key(): SessionKey {
    this.#current ??= new Session();
    const key = this.#current.key();
    if (key.count === COUNT_MAX) this.#current = undefined;
    return key;
  }

  /**
   * Records that the client will not send `key` again. If the outcome is not definite, the key must stay bound. The
   * floor of its session can then never pass it, so later tasks get a new session.
   */
  end(key: SessionKey, isDefinite: boolean): void {
    if (isDefinite) key.session.settle(key.count);
    else this.leave(key);
  }

  /** Gives later tasks another session than that of `key`. */
  leave(key: SessionKey): void {
    if (this.#current === key.session) this.#current = undefined;
  }
}

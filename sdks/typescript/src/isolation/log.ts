/** The log of an isolated handler. Its lines go to the worker at once, so a crash or a hang loses none, unless they are a flood. */
import { type Lines, LogBuffer } from "../logs.js";

/** Number of lines in a period that get a message each. The channel has no limit of its own. */
export const BURST_LINES = 100;
const PERIOD_MS = 1_000;

export class ChildLog {
  readonly #send: (lines: Lines) => void;
  readonly #buffer = new LogBuffer();
  /** The number of bytes that the worker has got or counts as omitted. */
  #sent = 0;
  #periodEnd = -Infinity;
  #count = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(send: (lines: Lines) => void) {
    this.#send = send;
  }

  add(line: Lines): void {
    this.#buffer.add(line);
    // A handler that blocks the event loop lets no timer run.
    const now = performance.now();
    if (now >= this.#periodEnd) [this.#periodEnd, this.#count] = [now + PERIOD_MS, 0];
    this.#count += 1;
    if (this.#count <= BURST_LINES) this.flush();
    else this.#timer ??= setTimeout(() => { this.flush(); }, this.#periodEnd - now);
  }

  /** Sends the lines that wait. */
  flush(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    for (const { text, offset, end } of this.#buffer.pieces()) {
      this.#send({ text, omitted: offset - this.#sent });
      this.#sent = end;
    }
    this.#buffer.forget(this.#sent);
  }
}

/** The log of an attempt: its lines, and the part of them that is kept. */
import { format } from "node:util";

/** The server keeps this much of the beginning and of the end of a log. Together they are its limit for a request. */
export const HEAD_BYTES = 4 << 10;
export const TAIL_BYTES = 12 << 10;

/** Text of a log. `omitted` is the number of bytes that are missing before it. */
export interface Lines {
  text: string;
  omitted: number;
}

/** Consecutive text of a log, from the byte `offset` to the byte before `end`. */
export interface Piece {
  text: string;
  offset: number;
  end: number;
}

/** Returns a line with the current time in UTC, and the values as `console.log` writes them. Never throws. */
export function lineOf(values: readonly unknown[]): Lines {
  let text: string;
  try {
    text = format(...values);
  } catch {
    text = "(the values have no readable text)";
  }
  return { text: `${new Date().toISOString().slice(11, 23)} ${text}${text.endsWith("\n") ? "" : "\n"}`, omitted: 0 };
}

/** Keeps the first and the last bytes of a log until `forget`, and counts those between them. It never cuts a character. */
export class LogBuffer {
  #head = Buffer.alloc(0);
  #headOffset = 0;
  #tail = Buffer.alloc(0);
  #end = 0;

  /** The number of bytes that were added or omitted. */
  get end(): number {
    return this.#end;
  }

  add({ text, omitted }: Lines): void {
    const bytes = Buffer.from(text);
    if (omitted > 0) this.#tail = Buffer.alloc(0);
    const room = omitted > 0 ? 0 : Math.max(HEAD_BYTES - this.#end, 0);
    const count = boundary(bytes, Math.min(room, bytes.length), -1);
    if (count > 0) this.#head = Buffer.concat([this.#head, bytes.subarray(0, count)]);
    this.#end += omitted + bytes.length;
    const tail = Buffer.concat([this.#tail, bytes.subarray(count).subarray(-TAIL_BYTES - 1)]);
    this.#tail = tail.subarray(boundary(tail, Math.max(tail.length - TAIL_BYTES, 0), 1));
  }

  /** Returns the text that is kept: two pieces if bytes are missing between them. */
  pieces(): Piece[] {
    const head = { text: this.#head.toString(), offset: this.#headOffset, end: this.#headOffset + this.#head.length };
    const tail = { text: this.#tail.toString(), offset: this.#end - this.#tail.length, end: this.#end };
    const pieces = head.end === tail.offset ? [{ text: head.text + tail.text, offset: head.offset, end: tail.end }] : [head, tail];
    return pieces.filter(({ text }) => text !== "");
  }

  /** Drops the bytes before the offset `end`. */
  forget(end: number): void {
    const count = Math.min(end - this.#headOffset, this.#head.length);
    this.#head = this.#head.subarray(count);
    this.#headOffset += count;
    this.#tail = this.#tail.subarray(Math.max(end - (this.#end - this.#tail.length), 0));
  }
}

/** Moves `place` by `step` until it is not within a character. */
function boundary(bytes: Buffer, place: number, step: 1 | -1): number {
  let found = place;
  while (((bytes[found] ?? 0) & 0xc0) === 0x80) found += step;
  return found;
}

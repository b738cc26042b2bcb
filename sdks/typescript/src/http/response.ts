/** Reads one HTTP/1.1 response from the pieces in which it arrives. It does no input or output. */
import type { Answer } from "../endpoint.js";

const HEAD_BYTES_MAX = 64 << 10;
const BODY_BYTES_MAX = 256 << 20;
const NOTHING = Buffer.alloc(0);
/** The headers that the client uses. */
const HEADER = /\r\n(content-length|location|idempotency-replayed|transfer-encoding|connection|keep-alive):(.*)/gi;

/** The part of the response that comes next. */
type Part = "head" | "body" | "body-until-close" | "chunk-size" | "chunk" | "chunk-end" | "trailer" | "nothing";

export class ResponseReader {
  /** Whether the connection can carry another request after this response. */
  isReusable = false;
  /** How long the server keeps an idle connection, if it says so. */
  idleMs = Infinity;
  #part: Part = "head";
  /** Bytes that do not yet form a head or a line. */
  #rest: Buffer = NOTHING;
  /** Bytes that the body or the chunk still lacks. */
  #missing = 0;
  #bodyBytes = 0;
  readonly #pieces: Buffer[] = [];
  #status = 0;
  #isReplayed = false;
  #location: string | undefined;

  /** Takes the next bytes, and returns the answer if they complete it. Throws if they are not HTTP. */
  push(piece: Buffer): Answer | undefined {
    this.#rest = this.#rest.length === 0 ? piece : Buffer.concat([this.#rest, piece]);
    while (this.#part !== "nothing") if (!this.#step()) return undefined;
    if (this.#rest.length > 0) this.isReusable = false;
    return this.#answer();
  }

  /** Returns the answer if the end of the connection completes it. */
  close(): Answer | undefined {
    return this.#part === "body-until-close" ? this.#answer() : undefined;
  }

  #answer(): Answer {
    const body = this.#pieces.length === 1 ? this.#pieces[0]! : Buffer.concat(this.#pieces);
    return { status: this.#status, isReplayed: this.#isReplayed, location: this.#location, body };
  }

  /** Reads the next part. Returns false if it needs more bytes. */
  #step(): boolean {
    if (this.#part === "body" || this.#part === "chunk" || this.#part === "body-until-close") return this.#readContent();
    const text = this.#takeUntil(this.#part === "head" ? "\r\n\r\n" : "\r\n");
    if (text === undefined) return false;
    if (this.#part === "head") {
      this.#part = this.#readHead(text);
    } else if (this.#part === "chunk-size") {
      if (!/^[0-9a-f]{1,8}\s*(;|$)/i.test(text)) throw new Error("the answer has an invalid chunk");
      this.#missing = parseInt(text, 16);
      this.#part = this.#missing === 0 ? "trailer" : "chunk";
    } else if (this.#part === "chunk-end") {
      if (text !== "") throw new Error("the answer has an invalid chunk");
      this.#part = "chunk-size";
    } else if (text === "") {
      this.#part = "nothing";
    }
    return true;
  }

  #takeUntil(end: string): string | undefined {
    const length = this.#rest.indexOf(end, 0, "latin1");
    if ((length < 0 ? this.#rest.length : length) > HEAD_BYTES_MAX) throw new Error("the head of the answer is too large");
    if (length < 0) return undefined;
    const text = this.#rest.toString("latin1", 0, length);
    this.#rest = this.#rest.subarray(length + end.length);
    return text;
  }

  #readContent(): boolean {
    const length = Math.min(this.#missing, this.#rest.length);
    this.#bodyBytes += length;
    if (this.#bodyBytes > BODY_BYTES_MAX) throw new Error("the answer is too large");
    const isAll = length === this.#rest.length;
    if (length > 0) this.#pieces.push(isAll ? this.#rest : this.#rest.subarray(0, length));
    this.#rest = isAll ? NOTHING : this.#rest.subarray(length);
    this.#missing -= length;
    if (this.#missing > 0) return false;
    this.#part = this.#part === "chunk" ? "chunk-end" : "nothing";
    return true;
  }

  /** Returns the part that follows the head. */
  #readHead(head: string): Part {
    if (!/^HTTP\/1\.[01] \d{3}/.test(head)) throw new Error("the answer is not HTTP/1.1");
    this.#status = Number(head.slice(9, 12));
    if (this.#status < 200) return "head";
    this.isReusable = head[7] === "1";
    let length: string | undefined;
    let isChunked = false;
    for (let header = HEADER.exec(head); header; header = HEADER.exec(head)) {
      const name = header[1]!.toLowerCase();
      const value = header[2]!.trim();
      if (name === "content-length") length ??= value;
      else if (name === "location") this.#location = value;
      else if (name === "idempotency-replayed") this.#isReplayed = value === "true";
      else if (name === "transfer-encoding") isChunked = /chunked$/i.test(value);
      else if (name === "connection") this.isReusable &&= !/close/i.test(value);
      else this.idleMs = Number(/timeout=(\d+)/.exec(value)?.[1] ?? Infinity) * 1000;
    }
    if (this.#status === 204 || this.#status === 304) return "nothing";
    if (isChunked) return "chunk-size";
    if (length !== undefined && !/^\d+$/.test(length)) throw new Error("the answer has an invalid length");
    this.#missing = Number(length ?? Infinity);
    if (length === undefined) this.isReusable = false;
    return length === undefined ? "body-until-close" : "body";
  }
}

/** A connection that carries one request at a time. */
import type { Socket } from "node:net";

import type { Answer } from "../endpoint.js";
import { ResponseReader } from "./response.js";
import { type Address, open } from "./sockets.js";

/** A kept connection is not used again after this time without a request. */
export const IDLE_MAX_MS = 60_000;
/** A connection is not used within this time before the end that the server has announced. */
const IDLE_MARGIN_MS = 1_000;

/** Receives the outcome of a request. */
export interface Receiver {
  answered(answer: Answer): void;
  failed(error: unknown): void;
}

export class Connection {
  readonly #socket: Socket;
  #request: { reader: ResponseReader; receiver: Receiver } | undefined;
  #usableUntil = Infinity;

  /** Rejects with `Missed`. */
  static async open(address: Address, onClose: () => void): Promise<Connection> {
    // No bytes are read before the constructor has run.
    const socket = await open(address, (piece) => { connection.#read(piece); });
    const connection: Connection = new Connection(socket, onClose);
    return connection;
  }

  private constructor(socket: Socket, onClose: () => void) {
    this.#socket = socket;
    // The deadline of a request keeps the process alive. An idle connection does not.
    socket.unref();
    socket.on("data", (piece: Buffer) => { this.#read(piece); });
    socket.on("error", (error) => { this.destroy(error); });
    socket.on("end", () => {
      const answer = this.#request?.reader.close();
      if (answer) this.#complete(answer);
      this.destroy();
    });
    socket.on("close", () => {
      this.destroy();
      onClose();
    });
  }

  get isUsable(): boolean {
    return this.#socket.writable && performance.now() < this.#usableUntil;
  }

  send(text: string, receiver: Receiver): void {
    this.#request = { reader: new ResponseReader(), receiver };
    this.#socket.write(text);
  }

  /** Closes only the sending direction. The server drops the request, but an answer that it has sent still arrives. */
  withdraw(): void {
    this.#socket.end();
  }

  /** Closes the connection. A request in progress fails. */
  destroy(error?: unknown): void {
    const receiver = this.#request?.receiver;
    this.#request = undefined;
    this.#socket.destroy();
    receiver?.failed(error ?? new Error("the connection was closed before the answer"));
  }

  #read(piece: Buffer): void {
    let answer: Answer | undefined;
    try {
      if (!this.#request) throw new Error("the server sent bytes without a request");
      answer = this.#request.reader.push(piece);
    } catch (error) {
      this.destroy(error);
    }
    if (answer) this.#complete(answer);
  }

  #complete(answer: Answer): void {
    const { reader, receiver } = this.#request!;
    this.#request = undefined;
    this.#usableUntil = performance.now() + Math.min(reader.idleMs - IDLE_MARGIN_MS, IDLE_MAX_MS);
    // A server can refuse a request before it has read all of it.
    if (!reader.isReusable || this.#socket.writableLength > 0) this.#socket.destroy();
    receiver.answered(answer);
  }
}

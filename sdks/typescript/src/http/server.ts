/**
 * A server that is reached over HTTP/1.1. Requests are written directly to kept sockets, because `node:http` and
 * undici need too much processor time; the README has the measurement. Only event streams use `node:http`.
 */
import { type IncomingMessage, request } from "node:http";

import { type Answer, type Endpoint, type Exchange, Missed } from "../endpoint.js";
import { CodeqError } from "../errors.js";
import { userAgent } from "../identity.js";
import { Deadline, TIMER_MAX_MS } from "../time.js";
import type { Connection, Receiver } from "./connection.js";
import { type Borrower, Pool } from "./pool.js";
import { type Address, open, reason } from "./sockets.js";

/** Time that a server gets to close a connection whose request was withdrawn. */
const WITHDRAWAL_MS = 2_000;
/** A server that is set up for codeQ's clients sends payloads as JSON text unless `codeq-payload` says otherwise. */
const HEADERS = { accept: "application/json", "codeq-payload": "json", "user-agent": userAgent() };
const HEADER_LINES = headerLines(HEADERS);

export class HttpEndpoint implements Endpoint {
  readonly url: string;
  readonly address: Address;
  readonly #host: string;
  /** The path of the endpoint, which precedes that of each request. */
  readonly #prefix: string;
  readonly #pool: Pool;
  readonly #streams = new Set<{ destroy(): unknown }>();

  constructor({ url: given, tls, proxy }: Address) {
    const text = /^[a-z]+:\/\//i.test(given) ? given : `http://${given}`;
    const url = URL.canParse(text) ? new URL(text) : undefined;
    if (!url || !["http:", "https:"].includes(url.protocol) || url.username || url.search || url.hash) {
      throw new CodeqError("invalid_field", `invalid endpoint ${JSON.stringify(given)}; use http://host:port`, { field: "endpoints" });
    }
    if (proxy !== undefined && !(URL.canParse(proxy) && new URL(proxy).protocol === "http:")) {
      throw new CodeqError("invalid_field", "invalid proxy; use http://host:port", { field: "proxy" });
    }
    this.url = url.href.replace(/\/+$/, "");
    this.address = { url: this.url, tls, proxy };
    this.#host = url.host;
    this.#prefix = url.pathname.replace(/\/+$/, "");
    this.#pool = new Pool(this.address);
  }

  exchange(exchange: Exchange): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const { method, body, token, headers, signal, withdrawal } = exchange;
      signal?.throwIfAborted();
      withdrawal?.throwIfAborted();
      let text = `${method} ${this.#target(exchange.path)} HTTP/1.1\r\nhost: ${this.#host}\r\n`;
      text += headers ? headerLines({ ...HEADERS, ...headers }) : HEADER_LINES;
      if (token !== undefined) text += `authorization: Bearer ${token}\r\n`;
      if (body !== undefined) text += `content-type: application/json\r\ncontent-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
      else text += method === "GET" ? "\r\n" : "content-length: 0\r\n\r\n";
      new Request({ url: this.url, pool: this.#pool, text, exchange, resolve, reject }).begin();
    });
  }

  async stream({ method, path, headers: given, token, timeoutMs, signal }: Exchange): Promise<IncomingMessage> {
    const socket = await open(this.address);
    this.#streams.add(socket);
    socket.once("close", () => this.#streams.delete(socket));
    socket.setTimeout(Math.min(timeoutMs, TIMER_MAX_MS), () => socket.destroy(new Error("the server is silent")));
    const headers = { ...HEADERS, ...given, host: this.#host, ...(token === undefined ? {} : { authorization: `Bearer ${token}` }) };
    return new Promise((resolve, reject) => {
      request({ method, path: this.#target(path), headers, signal, createConnection: () => socket }, resolve)
        .on("error", (error) => { reject(new Missed({ kind: "lost", why: `${this.url}: ${reason(error)}` })); })
        .end();
    });
  }

  close(): void {
    this.#pool.close();
    for (const stream of this.#streams) stream.destroy();
  }

  #target(path: string): string {
    return this.#prefix + path.replace(/[^\x21-\x7e]+/g, (text) => encodeURIComponent(text.toWellFormed()));
  }
}

function headerLines(headers: Readonly<Record<string, string>>): string {
  let lines = "";
  for (const [name, value] of Object.entries(headers)) {
    if (/\p{Cc}/u.test(value)) throw new CodeqError("invalid_field", `${name} has a control character`, { field: name });
    lines += `${name}: ${value}\r\n`;
  }
  return lines;
}

interface Order {
  url: string;
  pool: Pool;
  text: string;
  exchange: Exchange;
  resolve: (answer: Answer) => void;
  reject: (error: unknown) => void;
}

/** A request in progress. Its time limit includes the wait for a connection. */
class Request implements Borrower, Receiver {
  readonly #order: Order;
  #connection: Connection | undefined;
  readonly #deadline = new Deadline(() => {
    this.#stop(`no ${this.#connection ? "answer" : "connection"} within ${Math.round(this.#order.exchange.timeoutMs) / 1000} s`);
  });

  constructor(order: Order) {
    this.#order = order;
  }

  begin(): void {
    const { exchange, pool } = this.#order;
    this.#deadline.set(exchange.timeoutMs);
    exchange.signal?.addEventListener("abort", this.#abort);
    exchange.withdrawal?.addEventListener("abort", this.#withdraw);
    pool.borrow(this);
  }

  start(connection: Connection): void {
    this.#connection = connection;
    connection.send(this.#order.text, this);
  }

  answered(answer: Answer): void {
    this.#end();
    this.#order.pool.giveBack(this.#connection!);
    this.#order.resolve(answer);
  }

  failed(error: unknown): void {
    const { url, exchange, reject } = this.#order;
    this.#end();
    if (exchange.signal?.aborted) reject(exchange.signal.reason);
    else if (error instanceof Missed) reject(error);
    else reject(new Missed({ kind: this.#connection ? "lost" : "not-sent", why: `${url}: ${reason(error)}` }));
  }

  #end(): void {
    const { signal, withdrawal } = this.#order.exchange;
    this.#deadline.clear();
    signal?.removeEventListener("abort", this.#abort);
    withdrawal?.removeEventListener("abort", this.#withdraw);
  }

  #stop(why: string): void {
    if (this.#connection) {
      this.#connection.destroy(new Error(why));
      return;
    }
    this.#order.pool.cancel(this);
    this.failed(new Error(why));
  }

  readonly #abort = (): void => {
    this.#stop("the request was aborted");
  };

  readonly #withdraw = (): void => {
    if (!this.#connection) {
      this.#stop("the request was withdrawn");
      return;
    }
    this.#connection.withdraw();
    this.#deadline.set(WITHDRAWAL_MS);
  };
}

/** A server that is reached through `node:http` or `node:https`. */
import { setMaxListeners } from "node:events";
import { Agent, type AgentOptions, ClientRequest, type IncomingMessage, type RequestOptions } from "node:http";
import { Agent as SecureAgent } from "node:https";
import type { Socket } from "node:net";
import { urlToHttpOptions } from "node:url";

import { type Answer, type Endpoint, type Exchange, Missed } from "../endpoint.js";
import { CodeqError } from "../errors.js";
import { userAgent } from "../identity.js";
import { Deadline, TIMER_MAX_MS } from "../time.js";
import { type Address, open, reason } from "./sockets.js";

/** Limit of requests in progress. Further ones wait. `maxSockets` would not count the sockets that are being opened. */
const REQUESTS_MAX = 256;
const BODY_BYTES_MAX = 256 << 20;
/** `timeout` closes idle connections. */
const AGENT: AgentOptions = { keepAlive: true, keepAliveMsecs: 30_000, timeout: 60_000 };
/** A server that is set up for codeQ's clients sends payloads as JSON text unless `codeq-payload` says otherwise. */
const HEADERS = { accept: "application/json", "codeq-payload": "json", "user-agent": userAgent() };

export class HttpEndpoint implements Endpoint {
  readonly url: string;
  readonly address: Address;
  readonly #origin: RequestOptions;
  /** The path of the endpoint, which precedes that of each request. */
  readonly #prefix: string;
  readonly #agent: Agent;
  readonly #closing = new AbortController();
  /** The functions that send the requests beyond the limit. */
  readonly #waiting = new Set<() => void>();
  #running = 0;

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
    this.#origin = urlToHttpOptions(url);
    this.#prefix = url.pathname.replace(/\/+$/, "");
    setMaxListeners(0, this.#closing.signal);
    this.#agent = Object.assign(url.protocol === "https:" ? new SecureAgent(AGENT) : new Agent(AGENT), {
      createConnection: (_: unknown, done: (error: unknown, socket?: Socket) => void): void => {
        open(this.address, this.#closing.signal).then((socket) => { done(null, socket); }, done);
      },
    });
  }

  /** The time limit includes the wait for a connection. */
  exchange(exchange: Exchange): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const { body, timeoutMs, signal } = exchange;
      signal?.throwIfAborted();
      const options = this.#optionsOf(exchange);
      let request: ClientRequest | undefined;
      let isOver = false;
      const end = (): void => {
        if (isOver) return;
        isOver = true;
        deadline.clear();
        signal?.removeEventListener("abort", fail);
        if (!this.#waiting.delete(send)) this.#running -= 1;
        // The agent takes the connection back before this promise runs.
        if (this.#waiting.size > 0) void Promise.resolve().then(() => { this.#sendWaiting(); });
      };
      const fail = (error: unknown): void => {
        reject(signal?.aborted ? (signal.reason as Error) : this.#missed(error, request));
        request?.destroy();
        end();
      };
      const answered = (answer: Answer): void => {
        resolve(answer);
        // A server can refuse a request before it has read all of it.
        if (request?.socket?.writableLength) request.destroy();
        end();
      };
      const send = (): void => {
        // Instrumentation wraps `http.request` and sets the header `traceparent`, which is the trace of the new tasks.
        request = new ClientRequest(options, (response) => { read(response, answered, fail); });
        request.on("error", fail).end(body === undefined ? undefined : Buffer.from(body));
      };
      const deadline = new Deadline(() => {
        for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
        fail(new Error(`no ${request?.socket ? "answer" : "connection"} within ${Math.round(timeoutMs) / 1000} s`));
      });
      deadline.set(timeoutMs);
      signal?.addEventListener("abort", fail);
      this.#waiting.add(send);
      this.#sendWaiting();
    });
  }

  stream(exchange: Exchange): Promise<IncomingMessage> {
    return new Promise((resolve, reject) => {
      const request = new ClientRequest({ ...this.#optionsOf(exchange), signal: exchange.signal }, resolve);
      const silenceMs = Math.min(exchange.timeoutMs, TIMER_MAX_MS);
      request
        .setTimeout(silenceMs, () => request.destroy(new Error("the server is silent")))
        .on("error", (error) => { reject(this.#missed(error, request)); })
        .end();
    });
  }

  close(): void {
    this.#closing.abort();
    this.#agent.destroy();
  }

  #sendWaiting(): void {
    for (const send of this.#waiting) {
      if (this.#running >= REQUESTS_MAX) return;
      this.#waiting.delete(send);
      this.#running += 1;
      send();
    }
  }

  #optionsOf({ method, path, body, token, headers: given = {} }: Exchange): RequestOptions {
    const headers: Record<string, string | number> = { ...HEADERS };
    for (const [field, value] of Object.entries(given)) {
      if (/\p{Cc}/u.test(value)) throw new CodeqError("invalid_field", `${field} has a control character`, { field });
      // Node.js writes one byte for each character, and the server reads UTF-8.
      headers[field] = Buffer.from(value).toString("latin1");
    }
    if (token) headers.authorization = `Bearer ${token}`;
    if (body !== undefined) {
      headers["content-type"] = "application/json";
      headers["content-length"] = Buffer.byteLength(body);
    }
    const target = this.#prefix + path.replace(/[^\x21-\x7e]+/g, (text) => encodeURIComponent(text.toWellFormed()));
    const { protocol, hostname, port } = this.#origin;
    return { protocol, hostname, port, method, path: target, headers, agent: this.#agent };
  }

  /** A request gets its socket only when that is connected, so one without a socket has sent nothing. */
  #missed(error: unknown, request: ClientRequest | undefined): Missed {
    if (error instanceof Missed) return error;
    const why = this.#closing.signal.aborted ? "the client is closed" : reason(error);
    return new Missed({ kind: request?.socket ? "lost" : "not-sent", why: `${this.url}: ${why}` });
  }
}

function read(response: IncomingMessage, answered: (answer: Answer) => void, fail: (error: Error) => void): void {
  const { statusCode: status = 0, headers } = response;
  const pieces: Buffer[] = [];
  let bytes = 0;
  response.on("error", fail);
  response.on("data", (piece: Buffer) => {
    pieces.push(piece);
    bytes += piece.length;
    if (bytes > BODY_BYTES_MAX) fail(new Error("the answer is too large"));
  });
  response.on("end", () => {
    const isReplayed = headers["idempotency-replayed"] === "true";
    answered({ status, isReplayed, location: headers.location, body: Buffer.concat(pieces) });
  });
}

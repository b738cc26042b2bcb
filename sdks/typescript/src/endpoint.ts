/** What the client needs of a server: answers to single requests. */
import type { IncomingMessage } from "node:http";

import type { Miss } from "./repeat.js";

/** One request to one server. */
export interface Exchange {
  method: string;
  /** Path and query. */
  path: string;
  body?: string | undefined;
  /** Further headers, with names in lower case. */
  headers?: Readonly<Record<string, string>> | undefined;
  token?: string | undefined;
  /** Time limit for the answer, in milliseconds. */
  timeoutMs: number;
  /** Aborts the request. */
  signal?: AbortSignal | undefined;
  /** Ends the wait of a claim in memory. Over a network, only the answer shows that a claim has ended. */
  withdrawal?: AbortSignal | undefined;
}

export interface Answer {
  status: number;
  isReplayed: boolean;
  location?: string | undefined;
  body: Buffer;
}

/** A server that answers requests. */
export interface Endpoint {
  readonly url: string;
  /** Rejects with {@link Missed}, or with the reason of an aborted signal. */
  exchange(exchange: Exchange): Promise<Answer>;
  /** Returns an answer as soon as it begins. `timeoutMs` limits the silence between its parts. */
  stream?(exchange: Exchange): Promise<IncomingMessage>;
  close(): void;
}

/** No answer arrived. */
export class Missed extends Error {
  constructor(readonly miss: Miss & { kind: "not-sent" | "lost" }) {
    super(miss.why);
  }
}

/** One call with its retries, at the servers of a cluster. */
import { setMaxListeners } from "node:events";

import { clusterOf } from "./cluster.js";
import { type Answer, type Endpoint, type Exchange, Missed } from "./endpoint.js";
import { CodeqError, describe, type Problem } from "./errors.js";
import { type JsonSettings, parse } from "./json.js";
import { Nodes } from "./nodes.js";
import {
  isAboutAll,
  isDefinite,
  isLoss,
  isRepeated,
  isUnauthorized,
  lacksCapacity,
  type Miss,
  pauseAfterLossMs,
  pauseMs,
} from "./repeat.js";
import { pause, within } from "./time.js";
import { checkToken, expireToken, type Token } from "./token.js";
import type { Warning } from "./warnings.js";

export interface Call extends Pick<Exchange, "path" | "body" | "headers" | "signal"> {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** Whether a repetition is harmless if the first attempt had an effect. */
  isIdempotent: boolean;
  /** Time that the request asks the server to wait, in addition to the answer timeout. */
  waitMs?: number;
  /** Time limit for all attempts. Default: that of the client. */
  retryMs?: number | undefined;
  /**
   * Whether the call belongs to a worker, which reports outages itself. The end of `retryMs` does not abort its attempt,
   * because the answer would be lost, and it continues while something else than a server answers.
   */
  isPatient?: boolean;
  /** Whether the call fails at once if the server lacks capacity, because the caller reports that and repeats the call. */
  endsWithoutCapacity?: boolean;
  /** Time limit for each answer, if it is shorter than that of the client. */
  timeoutMs?: number;
  /** Whether a successful answer is a file or a redirection, and not JSON. */
  isDownload?: boolean;
  /** Prevents further attempts. One that is in progress still gets its answer. */
  withdrawal?: AbortSignal | undefined;
  /** What the `token` function has already returned to the caller. Only later attempts ask the function. */
  token?: string | undefined;
  /** Whether the call acts for several callers. All attempts then have `token`, because only each caller can renew it. */
  isShared?: boolean;
}

type PostOptions = Partial<Omit<Call, "method" | "path" | "body" | "signal" | "isDownload" | "token" | "isShared">>;

/** The answer to a call. */
export interface Called<Body> {
  body: Body;
  answer: Answer;
  /** Whether an earlier call with the same idempotency key had the effect. */
  isReplayed: boolean;
  /** Whether an attempt before the last one may have had an effect. */
  isMaybeDone: boolean;
}

type Tried<Body> = Miss | { body: Body; answer: Answer };

export interface CallSettings extends JsonSettings {
  token: Token | undefined;
  timeoutMs: number;
  retryMs: number;
  onWarning: (warning: Warning) => void;
}

/** How long a call is repeated before the client emits a warning. */
const SILENT_MS = 1_000;
/** Time that an answer gets even if the time of its call is over. */
const ANSWER_MIN_MS = 1_000;
/** The field whose warnings say nothing about the user's input: the end of each limited attempt shortens an extension. */
const OWN_FIELD = /(^|\.)extendSeconds$/;

/** Prepares an idempotent POST request. The server forwards it to the leader instead of redirecting the client. */
export function post(path: string, body: string, options: PostOptions = {}): Call {
  // Spreading `options` would be several times slower.
  const { isIdempotent = true, isPatient, endsWithoutCapacity, headers, waitMs, retryMs, timeoutMs, withdrawal } = options;
  path += "?redirect=false";
  return { method: "POST", path, body, isIdempotent, isPatient, endsWithoutCapacity, headers, waitMs, retryMs, timeoutMs, withdrawal };
}

export class Calls {
  readonly nodes: Nodes;
  readonly #closing = new AbortController();
  /** Whether the client has warned of an outage that has not ended yet. */
  #isOutage = false;

  constructor(
    readonly endpoints: readonly Endpoint[],
    readonly settings: CallSettings,
    readonly preferred = clusterOf(endpoints).preferred,
  ) {
    this.nodes = new Nodes(endpoints, preferred, settings.timeoutMs);
    setMaxListeners(0, this.#closing.signal);
  }

  get isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /** Sends the request and repeats it until a server answers, the error is final or the time is over. */
  async call<Body>(call: Call): Promise<Called<Body>> {
    const begun = performance.now();
    const end = begun + (call.retryMs ?? this.settings.retryMs);
    if (this.isClosed) throw new CodeqError("unavailable", "the client is closed");
    let isMaybeDone = false;
    /** The latest refusal by a server that could not accept the call. */
    let said: Problem | undefined;
    for (let tries = 1; ; tries += 1) {
      const tried = await this.#attemptAtPreferred<Body>(call, end, tries === 1 || call.isShared ? call.token : undefined);
      if ("answer" in tried) {
        this.#isOutage = false;
        return { body: tried.body, answer: tried.answer, isReplayed: tried.answer.isReplayed && !isMaybeDone, isMaybeDone };
      }
      const isAgain = this.#isRepeated(tried, call, tries);
      if (tried.kind === "refused") {
        said = tried.problem;
        if (!isAgain) throw CodeqError.of(said, said.definite && !isMaybeDone);
      }
      isMaybeDone ||= !isDefinite(tried) && call.method !== "GET";
      const wait = this.#pauseMs(tried, tries, end);
      const why = tried.kind === "refused" ? tried.problem.code : tried.why;
      const isOver = performance.now() + wait >= end && (wait > 0 || (end > begun && !call.isPatient));
      if (!isAgain || isOver) {
        if (tried.kind === "refused") throw CodeqError.of(tried.problem, !isMaybeDone);
        if (said && !isMaybeDone) throw CodeqError.of(said, true);
        throw unanswered(tried, isMaybeDone);
      }
      if (call.retryMs === undefined && !this.#isOutage && performance.now() - begun > SILENT_MS) {
        this.#isOutage = true;
        const left = Math.round((end - performance.now()) / 1000);
        process.emitWarning(`a call failed and is repeated for ${left} s: ${why}`, "CodeqWarning");
      }
      if (wait > 0) await this.pause(wait, call.withdrawal ?? call.signal);
    }
  }

  /** Waits for `ms`, or until `signal` is aborted or the client is closed. */
  pause(ms: number, signal?: AbortSignal): Promise<void> {
    return pause(ms, signal, this.#closing.signal);
  }

  /** Returns the current token. Throws if its source fails or takes longer than `longestMs`. */
  async token(longestMs = this.settings.timeoutMs): Promise<string | undefined> {
    const { token } = this.settings;
    if (typeof token !== "function") return token;
    const given = token();
    const current = typeof given === "string" ? given : await within(given, longestMs);
    if (current === undefined) throw new Error(`the function returned no token within ${Math.round(longestMs) / 1000} s`);
    return current === "" ? undefined : checkToken(current.trim());
  }

  /** Returns the `token` of a call that begins now, or the error of that call. Without a token, the text is empty. */
  async callerToken(): Promise<string | CodeqError> {
    try {
      return (await this.token(this.#answerMs({}, performance.now() + this.settings.retryMs))) ?? "";
    } catch (error) {
      return unanswered(withoutToken(error), false);
    }
  }

  /** Parses the body of a successful answer, and passes on its warnings. */
  read(text: string): unknown {
    const body = parse(text, this.settings.hasBigints) as { warnings?: Warning[] } | null;
    try {
      for (const warning of body?.warnings ?? []) if (!OWN_FIELD.test(warning.field)) this.settings.onWarning(warning);
    } catch (error) {
      console.error("codeq: the function onWarning failed:", error);
    }
    return body;
  }

  /** Closes the connections. Calls in progress fail. */
  close(): void {
    this.#closing.abort();
    for (const endpoint of this.endpoints) endpoint.close();
  }

  /** Returns the time limit of the next attempt. A call without time for repetitions has one whole attempt. */
  #answerMs(call: Partial<Call>, end: number): number {
    const { waitMs = 0, timeoutMs = Infinity, retryMs = this.settings.retryMs } = call;
    const whole = Math.min(timeoutMs, this.settings.timeoutMs) + waitMs;
    if (call.isPatient || retryMs === 0) return whole;
    const left = end - performance.now();
    return Math.min(whole, Math.max(waitMs > 0 ? left + ANSWER_MIN_MS : left, ANSWER_MIN_MS));
  }

  /** Returns the pause after `tries` failed attempts of a call whose time ends at `end`. */
  #pauseMs(miss: Miss, tries: number, end: number): number {
    const servers = this.endpoints.length;
    // Try the other servers before pausing.
    if (tries < servers && !isAboutAll(miss)) return 0;
    const named = miss.kind === "refused" ? (miss.problem.retryAfterMs ?? 0) : 0;
    if (isLoss(miss) && performance.now() < end) return pauseAfterLossMs(tries, servers, named);
    return Math.max(named, pauseMs(Math.max(tries - servers, 0) + 1));
  }

  #isRepeated(miss: Miss, call: Call, tries: number): boolean {
    if (this.isClosed || call.withdrawal?.aborted) return false;
    if (call.endsWithoutCapacity && miss.kind === "refused" && lacksCapacity(miss.problem)) return false;
    if (isUnauthorized(miss) && typeof this.settings.token === "function" && !call.isShared) {
      // The source may have a new token by now.
      if (tries === 1 || call.isPatient || (miss.kind === "refused" && miss.problem.code === "token_expired")) return true;
    }
    if (miss.kind === "not-sent" && miss.isLasting && !call.isPatient) return tries < this.endpoints.length;
    return isRepeated(miss, call.isIdempotent);
  }

  async #attemptAtPreferred<Body>(call: Call, end: number, token: string | undefined): Promise<Tried<Body>> {
    const { nodes } = this;
    const signal = call.withdrawal ?? call.signal;
    const unreachable = nodes.needsProbe && (await nodes.probe(this.#answerMs(call, end), signal));
    signal?.throwIfAborted();
    if (unreachable) return unreachable;
    const { place } = nodes;
    const tried = await this.#attempt<Body>(this.endpoints[place]!, call, this.#answerMs(call, end), token);
    if ("answer" in tried || isAboutAll(tried)) nodes.answered(place);
    else if (!this.isClosed) nodes.failed(place);
    return tried;
  }

  async #attempt<Body>(endpoint: Endpoint, call: Call, timeoutMs: number, given: string | undefined): Promise<Tried<Body>> {
    const { method, path, body, headers, signal, withdrawal } = call;
    let token = given ?? this.settings.token;
    try {
      if (typeof token === "function") token = await this.token(timeoutMs);
    } catch (error) {
      return withoutToken(error);
    }
    let answer: Answer;
    try {
      answer = await endpoint.exchange({ method, path, body, headers, token, signal, withdrawal, timeoutMs });
    } catch (error) {
      if (error instanceof Missed) return error.miss;
      throw error;
    }
    if (answer.status === 204 || (call.isDownload && [200, 307].includes(answer.status))) return { body: undefined as Body, answer };
    if (answer.status < 300) {
      try {
        return { body: this.read(answer.body.toString()) as Body, answer };
      } catch {
        // The answer is not JSON.
      }
    }
    if (answer.status === 401) expireToken(this.settings.token);
    return missOf(endpoint, answer);
  }
}

/** Converts an answer that is no success. It may come from a proxy. */
export function missOf({ url }: Endpoint, { status, body, location }: Answer): Miss {
  const problem = problemOf(body.toString());
  if (status >= 300 && typeof problem?.code === "string") {
    return { kind: "refused", problem: { ...problem, code: problem.code, definite: problem.definite ?? false, status } };
  }
  const target = location === undefined ? "" : `; it redirects to ${location}`;
  const why = `${url}: status ${status}, but the answer is not from a codeq server${target}`;
  // A smaller request can pass.
  if (status === 413) return { kind: "refused", problem: { status, code: "unexpected_response", detail: why, definite: true } };
  // With these statuses, a proxy has not passed on the request.
  if (status === 408 || status === 429) return { kind: "not-sent", why, isBusy: true };
  if (status === 404) return { kind: "not-sent", why, isBusy: true, proxyStatus: status };
  if (status >= 300 && status < 500) return { kind: "not-sent", why, isLasting: true, proxyStatus: status };
  return { kind: "lost", why };
}

/** Returns the error of a call that no server has answered. */
export function unanswered(last: Exclude<Miss, { kind: "refused" }>, isMaybeDone: boolean): CodeqError {
  if (isMaybeDone) {
    return new CodeqError("unavailable", `the outcome is unknown, the request may have had an effect: ${last.why}`, { definite: false });
  }
  if (last.kind === "not-sent" && last.proxyStatus !== undefined) return new CodeqError("unexpected_response", last.why);
  return new CodeqError("unavailable", `no server answers: ${last.why}`);
}

function withoutToken(error: unknown): Miss & { kind: "not-sent" } {
  return { kind: "not-sent", why: `there is no token: ${describe(error)}`, isLasting: true };
}

function problemOf(text: string): Partial<Problem> | null {
  try {
    return JSON.parse(text) as Partial<Problem> | null;
  } catch {
    return null;
  }
}

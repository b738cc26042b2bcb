/** Chooses the endpoint for the next attempt of a client. The rules are in docs/internals/clients.md. */
import { setMaxListeners } from "node:events";

import { type Endpoint, Missed } from "./endpoint.js";
import { describe } from "./errors.js";
import type { Miss } from "./repeat.js";
import { Deadline, unlessAborted } from "./time.js";

/** How long an answer shows that its endpoint works. */
const TRUST_MS = 5_000;
/** Time without an answer to a probe after which the next endpoint gets one. */
const STAGGER_MS = 250;

type NotSent = Miss & { kind: "not-sent" };

export class Nodes {
  readonly #endpoints: readonly Endpoint[];
  readonly #preferred: Int32Array;
  readonly #timeoutMs: number;
  /** For each endpoint, the time of its last answer since the last failure of any. */
  readonly #answeredAt: number[];
  /** Simultaneous calls share their probes. */
  #probing: Promise<NotSent | "found"> | undefined;

  /** `preferred` is that of the `Cluster`, and `timeoutMs` limits a probe. */
  constructor(endpoints: readonly Endpoint[], preferred: Int32Array, timeoutMs: number) {
    this.#endpoints = endpoints;
    this.#preferred = preferred;
    this.#timeoutMs = timeoutMs;
    this.#answeredAt = endpoints.map(() => -Infinity);
  }

  /** The place of the preferred endpoint. */
  get place(): number {
    return Atomics.load(this.#preferred, 0);
  }

  get needsProbe(): boolean {
    return this.#endpoints.length > 1 && performance.now() - this.#answeredAt[this.place]! >= TRUST_MS;
  }

  answered(place: number): void {
    this.#answeredAt[place] = performance.now();
  }

  /** Prefers the next endpoint, unless another call has switched already. */
  failed(place: number): void {
    this.#answeredAt.fill(-Infinity);
    Atomics.compareExchange(this.#preferred, 0, place, (place + 1) % this.#endpoints.length);
  }

  /** Prefers the endpoint that answers first. Returns the reason if none does within `longestMs`. */
  async probe(longestMs: number, signal?: AbortSignal): Promise<NotSent | undefined> {
    this.#probing ??= this.#probeAll().finally(() => (this.#probing = undefined));
    const late = new AbortController();
    const deadline = new Deadline(() => { late.abort(); });
    deadline.set(longestMs);
    const outcome = await unlessAborted(this.#probing, [signal, late.signal]);
    deadline.clear();
    if (outcome === "found") return undefined;
    return outcome ?? { kind: "not-sent", why: `no answer within ${Math.round(longestMs) / 1000} s` };
  }

  /** Ends when one endpoint has answered or each has failed. While one is silent, the others are asked again. */
  #probeAll(): Promise<NotSent | "found"> {
    const count = this.#endpoints.length;
    const over = new AbortController();
    setMaxListeners(count, over.signal);
    const probe = { method: "GET", path: "/healthz", timeoutMs: this.#timeoutMs, signal: over.signal };
    const open = new Set<number>();
    const misses = new Map<number, NotSent>();
    const first = this.place;
    let turn = first;
    // The first endpoint with a 5xx. A proxy may lack only the route of the probe.
    let fallback: number | undefined;
    return new Promise((resolve) => {
      const end = (outcome: NotSent | "found"): void => {
        stagger.clear();
        over.abort();
        resolve(outcome);
      };
      const choose = (place: number): void => {
        Atomics.store(this.#preferred, 0, place);
        this.answered(place);
        end("found");
      };
      const askNext = async (): Promise<void> => {
        const place = turn % count;
        turn += 1;
        stagger.set(STAGGER_MS);
        if (open.has(place)) return;
        open.add(place);
        const reply = await this.#endpoints[place]!.exchange(probe).then(({ status }) => status, notSent);
        open.delete(place);
        if (over.signal.aborted) return;
        if (typeof reply === "number" && reply >= 500) fallback ??= place;
        if (typeof reply === "number" && reply < 500) {
          choose(place);
        } else if (!misses.has(place)) {
          const miss = typeof reply === "number" ? notSent(`status ${reply}`) : reply;
          misses.set(place, miss);
          if (misses.size < count) void askNext();
          else if (fallback !== undefined) choose(fallback);
          else end([...misses.values()].find(({ isLasting }) => !isLasting) ?? miss);
        }
      };
      const stagger = new Deadline(() => {
        if (fallback !== undefined && turn >= first + count) choose(fallback);
        else void askNext();
      });
      void askNext();
    });
  }
}

/** However a probe has failed, the request itself was not sent. */
function notSent(error: unknown): NotSent {
  return { ...(error instanceof Missed ? error.miss : { why: describe(error) }), kind: "not-sent" };
}

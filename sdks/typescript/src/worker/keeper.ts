/**
 * A keeper claims tasks and keeps their leases. It holds a lease from the moment in which the answer arrives, so in a
 * thread of its own (see thread.ts) no blocked handler can cost a lease.
 */
import { setMaxListeners } from "node:events";

import { type Calls, post } from "../calls.js";
import type { TaskRecord } from "../task.js";
import { type Interrupt, Leases } from "./leases.js";

/** How long a claim is tried at all servers before the worker reports the outage. An election is shorter. */
const CLAIM_RETRY_MS = 2_000;
/** How long a claim that ends soon by itself may continue after the worker has stopped claiming. */
const BRIEF_CLAIM_MS = 2_000;

export interface Claim {
  /** The body of the request. */
  json: string;
  waitMs: number;
  /**
   * Whether the claim ends soon by itself. The worker awaits such a claim when it stops, and withdraws the others. Only
   * awaiting is entirely safe: a server that sees the withdrawal just after it has granted tasks keeps them leased.
   */
  isBrief: boolean;
}

export interface KeeperSettings {
  leaseMs: number;
  /** The headers of claims. */
  headers: Record<string, string>;
}

export interface Keeper {
  claim(claim: Claim): Promise<TaskRecord[]>;
  /** Ends the claims in progress. They still return the tasks that a server has granted. */
  withdraw(): void;
  /** Stops extending a lease. */
  forget(key: string): void;
  close(): void;
}

/** The keeper that works in the thread of its caller. */
export class LocalKeeper implements Keeper {
  readonly leases: Leases;
  readonly #calls: Calls;
  readonly #headers: Record<string, string>;
  readonly #long = new AbortController();
  readonly #brief = new AbortController();
  #timer: NodeJS.Timeout | undefined;

  constructor(calls: Calls, { leaseMs, headers }: KeeperSettings, interrupt: Interrupt) {
    this.#calls = calls;
    this.#headers = headers;
    this.leases = new Leases(calls, leaseMs, interrupt);
    setMaxListeners(0, this.#long.signal, this.#brief.signal);
  }

  async claim(claim: Claim): Promise<TaskRecord[]> {
    return (await this.claimWithText(claim)).tasks;
  }

  /** Also returns the answer as JSON, which is the cheapest form in which to pass it to another thread. */
  async claimWithText({ json, waitMs, isBrief }: Claim): Promise<{ tasks: TaskRecord[]; text: Buffer }> {
    const call = post("/v1/codeq/tasks/claim/batch", json, {
      headers: this.#headers,
      isIdempotent: false,
      isPatient: true,
      isNoSpaceFinal: true,
      waitMs,
      retryMs: CLAIM_RETRY_MS,
      withdrawal: (isBrief ? this.#brief : this.#long).signal,
    });
    const { body, answer } = await this.#calls.call<{ tasks: TaskRecord[] } | undefined>(call);
    const tasks = body?.tasks ?? [];
    for (const task of tasks) this.leases.hold(task);
    return { tasks, text: answer.body };
  }

  withdraw(): void {
    this.#long.abort();
    this.#timer ??= setTimeout(() => { this.#brief.abort(); }, BRIEF_CLAIM_MS);
  }

  forget(key: string): void {
    this.leases.forget(key);
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#long.abort();
    this.#brief.abort();
    this.leases.close();
  }
}

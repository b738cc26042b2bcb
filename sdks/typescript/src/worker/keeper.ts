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
/** Time between two signs to a thread that the event loop runs. Each has the current token. */
export const PULSE_MS = 1_000;

export interface Claim {
  /** The body of the request. */
  json: string;
  waitMs: number;
}

export interface KeeperSettings {
  leaseMs: number;
  /** The headers of claims. */
  headers: Record<string, string>;
}

export interface Keeper {
  claim(claim: Claim): Promise<TaskRecord[]>;
  /** Sends no more claims. Those in progress still return the tasks that a server has granted. */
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
  readonly #withdrawal = new AbortController();
  readonly #closing = new AbortController();

  constructor(calls: Calls, { leaseMs, headers }: KeeperSettings, interrupt: Interrupt) {
    this.#calls = calls;
    this.#headers = headers;
    this.leases = new Leases(calls, leaseMs, interrupt);
    setMaxListeners(0, this.#withdrawal.signal, this.#closing.signal);
  }

  async claim(claim: Claim): Promise<TaskRecord[]> {
    return (await this.claimWithText(claim)).tasks;
  }

  /** Also returns the answer as JSON, which is the cheapest form in which to pass it to another thread. */
  async claimWithText({ json, waitMs }: Claim): Promise<{ tasks: TaskRecord[]; text: Buffer }> {
    const call = post("/v1/codeq/tasks/claim/batch", json, {
      headers: this.#headers,
      isIdempotent: false,
      isPatient: true,
      endsWithoutCapacity: true,
      waitMs,
      retryMs: CLAIM_RETRY_MS,
      withdrawal: this.#withdrawal.signal,
    });
    call.signal = this.#closing.signal;
    const { body, answer } = await this.#calls.call<{ tasks: TaskRecord[] } | undefined>(call);
    const tasks = body?.tasks ?? [];
    for (const task of tasks) this.leases.hold(task);
    return { tasks, text: answer.body };
  }

  withdraw(): void {
    this.#withdrawal.abort();
  }

  forget(key: string): void {
    this.leases.forget(key);
  }

  close(): void {
    this.#withdrawal.abort();
    this.#closing.abort();
    this.leases.close();
  }
}

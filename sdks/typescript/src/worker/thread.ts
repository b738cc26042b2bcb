/** The keeper that works in another thread, whose program is thread-main.ts. */
import { Worker as Thread } from "node:worker_threads";

import type { Calls } from "../calls.js";
import { CodeqError, describe, type Interruption, type Problem } from "../errors.js";
import type { Address } from "../http/sockets.js";
import type { TaskRecord } from "../task.js";
import { type Claim, type Keeper, type KeeperSettings, LocalKeeper, PULSE_MS } from "./keeper.js";
import type { Interrupt } from "./leases.js";
import { THREAD_PROGRAM } from "./thread-program.js";

export interface ThreadSettings extends KeeperSettings {
  addresses: Address[];
  /** The default certificate authorities of the application's thread, if an address uses them. */
  authorities: string[] | undefined;
  /** That of the `Cluster`. */
  preferred: Int32Array;
  timeoutMs: number;
  blockedMs: number;
  /** Whether a later message can have another token. */
  isTokenRenewed: boolean;
}

/** A message to the thread. Each one also shows that the event loop runs. */
export interface Order {
  token: string | undefined;
  forgotten: string[];
  claim?: Claim & { number: number };
  isWithdrawn?: boolean;
}

/** A message from the thread. */
export type Notice =
  | { type: "ready" }
  | { type: "claimed"; number: number; text: string }
  | { type: "failed"; number: number; problem: Problem }
  | { type: "interrupted"; key: string; reason: Interruption };

interface OpenClaim {
  resolve: (text: string) => void;
  reject: (error: CodeqError) => void;
}

/** If the thread cannot start or fails, a local keeper takes over. */
export class ThreadKeeper implements Keeper {
  readonly #calls: Calls;
  readonly #interrupt: Interrupt;
  readonly #local: LocalKeeper;
  readonly #claims = new Map<number, OpenClaim>();
  readonly #started: Promise<void>;
  readonly #pulse: NodeJS.Timeout;
  #thread: Thread | undefined;
  #numbers = 0;
  #token: string | undefined;
  /** Leases that have ended since the last message. */
  #forgotten: string[] = [];
  #isWithdrawn = false;

  constructor(calls: Calls, settings: ThreadSettings, interrupt: Interrupt) {
    this.#calls = calls;
    this.#interrupt = interrupt;
    this.#local = new LocalKeeper(calls, settings, interrupt);
    this.#started = this.#start(settings);
    this.#pulse = setInterval(() => void this.#beat(), PULSE_MS);
  }

  async claim(claim: Claim): Promise<TaskRecord[]> {
    await this.#started;
    if (this.#thread) this.#token = await this.#calls.token();
    if (this.#isWithdrawn) return [];
    if (!this.#thread) return this.#local.claim(claim);
    const text = await new Promise<string>((resolve, reject) => {
      this.#numbers += 1;
      this.#claims.set(this.#numbers, { resolve, reject });
      this.#send({ ...claim, number: this.#numbers });
    });
    return text === "" ? [] : (this.#calls.read(text) as { tasks: TaskRecord[] }).tasks;
  }

  withdraw(): void {
    this.#isWithdrawn = true;
    this.#local.withdraw();
    this.#send();
  }

  forget(key: string): void {
    // The next claim or pulse tells the thread. Until then, it may try to extend an ended lease, which has no effect.
    if (this.#thread) this.#forgotten.push(key);
    else this.#local.forget(key);
  }

  close(): void {
    clearInterval(this.#pulse);
    this.#local.close();
    void this.#thread?.terminate();
    this.#thread = undefined;
  }

  #start(workerData: ThreadSettings): Promise<void> {
    return new Promise((resolve) => {
      const fail = (error: unknown): void => {
        this.#fail(error);
        resolve();
      };
      try {
        // The options of the process, such as `--input-type` and preloaded agents, are not for this thread.
        const env = { ...process.env, NODE_OPTIONS: "" };
        this.#thread = new Thread(THREAD_PROGRAM, { eval: true, workerData, execArgv: [], env });
        this.#thread.on("error", fail);
        this.#thread.on("message", (notice: Notice) => {
          if (notice.type === "ready") resolve();
          else this.#receive(notice);
        });
      } catch (error) {
        fail(error);
      }
    });
  }

  #fail(error: unknown): void {
    this.#thread = undefined;
    const text = "the thread that keeps leases has failed, so a handler that blocks the event loop loses its lease";
    process.emitWarning(`${text}; set blockedMs to 0 to start none: ${describe(error)}`, "CodeqWarning");
    for (const { reject } of this.#claims.values()) reject(CodeqError.from(error));
    this.#claims.clear();
  }

  #receive(notice: Exclude<Notice, { type: "ready" }>): void {
    if (notice.type === "interrupted") {
      this.#interrupt(notice.key, notice.reason);
      return;
    }
    const claim = this.#claims.get(notice.number);
    this.#claims.delete(notice.number);
    if (notice.type === "claimed") claim?.resolve(notice.text);
    else claim?.reject(CodeqError.of(notice.problem));
  }

  async #beat(): Promise<void> {
    if (!this.#thread) return;
    this.#send();
    try {
      const token = await this.#calls.token();
      if (token === this.#token) return;
      this.#token = token;
      this.#send();
    } catch {
      // The thread keeps the last token, and the next claim reports the error.
    }
  }

  #send(claim?: Order["claim"]): void {
    const order: Order = { token: this.#token, forgotten: this.#forgotten, claim, isWithdrawn: this.#isWithdrawn };
    this.#forgotten = [];
    this.#thread?.postMessage(order);
  }
}

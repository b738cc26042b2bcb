/** Repeats the declaration of a worker's schedules. No failure ends the worker. */
import { type Declaration, declarationOf, type DeclaredSchedule, type Put } from "../api/schedules.js";
import type { Calls } from "../calls.js";
import { CodeqError, describe } from "../errors.js";
import { pause } from "../time.js";
import type { WorkerOptions } from "./options.js";

const PAUSE_MIN_MS = 500;
const PAUSE_MAX_MS = 30_000;

export class Declarer {
  readonly #calls: Calls;
  readonly #owner: string;
  readonly #declaration: Put;

  /** Returns nothing for a worker without schedules. Throws if the options are invalid. */
  static of(calls: Calls, { owner, schedules }: WorkerOptions): Declarer | undefined {
    if (owner === undefined && schedules === undefined) return undefined;
    if (owner && schedules) return new Declarer(calls, owner, schedules);
    const field = owner ? "schedules" : "owner";
    throw new CodeqError("invalid_field", `the option ${field} is missing; pass both owner and schedules`, { field });
  }

  private constructor(calls: Calls, owner: string, schedules: readonly DeclaredSchedule[]) {
    this.#calls = calls;
    this.#owner = owner;
    this.#declaration = declarationOf(owner, schedules, calls.settings);
  }

  async run(signal: AbortSignal): Promise<void> {
    for (let failures = 0; !signal.aborted; ) {
      const renewMs = await this.#declare(signal);
      failures = renewMs === undefined ? failures + 1 : 0;
      await pause(renewMs ?? Math.min(PAUSE_MIN_MS * 2 ** (failures - 1), PAUSE_MAX_MS), signal);
    }
  }

  /** Returns the time until the renewal, or nothing after a failure. */
  async #declare(signal: AbortSignal): Promise<number | undefined> {
    const { path, body } = this.#declaration;
    try {
      const call = { path: `${path}?redirect=false`, body, isIdempotent: true, retryMs: 0, signal };
      const { renewAfterSeconds } = (await this.#calls.call<Declaration>({ method: "PUT", ...call })).body;
      return renewAfterSeconds > 0 ? renewAfterSeconds * 1000 : PAUSE_MAX_MS;
    } catch (error) {
      if (!signal.aborted) console.error(`codeq: cannot declare the schedules of ${this.#owner}, the worker tries again: ${describe(error)}`);
      return undefined;
    }
  }
}

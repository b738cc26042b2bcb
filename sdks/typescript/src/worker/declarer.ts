/** Repeats the declaration of a worker's schedules. No failure ends the worker. */
import { type Declaration, declarationOf, type DeclaredSchedule, type Put, putOf } from "../api/schedules.js";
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
  /** The schedules that a server without owners still lacks. */
  readonly #unset: Set<Put>;
  #hasWarned = false;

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
    this.#unset = new Set(schedules.map((schedule) => putOf(schedule, calls.settings)));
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
    try {
      const { renewAfterSeconds } = await this.#put<Declaration>(this.#declaration, signal);
      this.#unset.clear();
      return renewAfterSeconds > 0 ? renewAfterSeconds * 1000 : PAUSE_MAX_MS;
    } catch (error) {
      const { status, code } = CodeqError.from(error);
      if (status === 404 || status === 405 || code === "upgrade_in_progress") await this.#setSingly(signal);
      else this.#log(error, signal);
      return undefined;
    }
  }

  async #setSingly(signal: AbortSignal): Promise<void> {
    if (!this.#hasWarned) {
      const text = `the server is too old for owners of schedules, so it keeps those that ${this.#owner} has removed`;
      process.emitWarning(text, "CodeqWarning");
      this.#hasWarned = true;
    }
    for (const put of this.#unset) {
      try {
        await this.#put(put, signal);
        this.#unset.delete(put);
      } catch (error) {
        this.#log(error, signal);
      }
    }
  }

  async #put<Body>({ path, body }: Put, signal: AbortSignal): Promise<Body> {
    const call = { path: `${path}?redirect=false`, body, isIdempotent: true, retryMs: 0, signal };
    return (await this.#calls.call<Body>({ method: "PUT", ...call })).body;
  }

  #log(error: unknown, signal: AbortSignal): void {
    if (signal.aborted) return;
    console.error(`codeq: cannot declare the schedules of ${this.#owner}, the worker tries again: ${describe(error)}`);
  }
}

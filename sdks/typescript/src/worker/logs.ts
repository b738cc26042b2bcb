/** Sends the log lines of attempts: while their handlers run, and before their outcomes. A failure never affects an outcome. */
import { type Calls, post } from "../calls.js";
import { CodeqError } from "../errors.js";
import { type Lines, LogBuffer, type Piece } from "../logs.js";
import { type TaskRecord, taskPath } from "../task.js";
import { within } from "../time.js";
import { isLeaseLost } from "./leases.js";

/** Time from the first unsent line to its request. */
const GATHER_MS = 2_000;
/** Time that a server has to accept lines. */
const ANSWER_MS = 2_000;
/** Longest time for which an outcome waits for the last lines of its attempt. */
const FINISH_MAX_MS = 3_000;

/** The requests for the logs of a worker. */
export class Logs {
  readonly #calls: Calls;
  #hasWarned = false;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Returns whether a server has accepted the piece. Never pauses, and repeats the call once after a lost answer. */
  async send({ id, leaseToken }: TaskRecord, { text, offset }: Piece): Promise<boolean> {
    const call = post(`${taskPath(id)}/logs`, JSON.stringify({ leaseToken, text, offset }), { retryMs: 0, timeoutMs: ANSWER_MS });
    try {
      await this.#calls.call(call).catch((error: unknown) => {
        if (CodeqError.from(error).definite) throw error;
        return this.#calls.call(call);
      });
      return true;
    } catch (error) {
      if (!this.#hasWarned && !isLeaseLost(error)) {
        this.#hasWarned = true;
        const text = `cannot store the log of task ${id}; further such failures are not reported`;
        process.emitWarning(`${text}: ${CodeqError.from(error).message}`, "CodeqWarning");
      }
      return false;
    }
  }
}

/** The lines of an attempt that the server does not have yet. */
export class UnsentLog {
  readonly #logs: Logs;
  readonly #task: TaskRecord;
  readonly #buffer = new LogBuffer();
  /** Set from the first unsent line until a request takes the lines. */
  #timer: NodeJS.Timeout | undefined;
  /** The requests follow each other, because the server skips bytes before those that it has. */
  #sent = Promise.resolve();

  constructor(logs: Logs, task: TaskRecord) {
    this.#logs = logs;
    this.#task = task;
  }

  add(lines: Lines): void {
    this.#buffer.add(lines);
    this.#timer ??= setTimeout(() => void this.#sendNext(), GATHER_MS);
  }

  /** Sends the last lines. Waits so briefly that the outcome can still reach the server within `leftMs`. */
  async finish(leftMs: number): Promise<void> {
    clearTimeout(this.#timer);
    await within(this.#sendNext(), Math.min(FINISH_MAX_MS, Math.max(leftMs / 2, 0)));
  }

  #sendNext(): Promise<void> {
    return (this.#sent = this.#sent.then(() => this.#send()));
  }

  /** After a failure, the lines stay for the next request. */
  async #send(): Promise<void> {
    this.#timer = undefined;
    for (const piece of this.#buffer.pieces()) {
      if (!(await this.#logs.send(this.#task, piece))) return;
      this.#buffer.forget(piece.end);
    }
  }
}

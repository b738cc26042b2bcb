/** Reports outcomes to the server. Outcomes that arrive during a request are sent together in the next one. */
import { setImmediate } from "node:timers";
import { isDeepStrictEqual } from "node:util";

import { type Calls, post } from "../calls.js";
import { batchLength, MINIMAL_ANSWER } from "../creation.js";
import { CodeqError, type ErrorDetails, type Problem } from "../errors.js";
import { parse } from "../json.js";
import { isFinal, itemPauseMs, lacksCapacity } from "../repeat.js";
import { type TaskRecord, taskPath } from "../task.js";
import type { Capacity } from "./capacity.js";
import { isLeaseLost } from "./leases.js";

/** Limit of concurrent requests. */
const CALLS_MAX = 4;
/** Time limit for reporting an outcome. The worker extends the lease meanwhile. It is long because finished work would be lost. */
const RETRY_MS = 120_000;
/** The longest error text that a server can be configured to keep. */
const ERROR_LENGTH_MAX = 16_000;
/** The longest message that precedes the reason of a refusal. The server's limit must leave room for the reason. */
const REFUSED_LENGTH_MAX = 4_000;

/** The outcome of an attempt. */
export type Outcome =
  /** `result` is a JSON object, and `artifacts` a JSON array. */
  | { kind: "completed"; result: string; artifacts: string | undefined }
  | { kind: "failed" | "retry"; error: string; details?: ErrorDetails; delayMs?: number | undefined };

/** What the server did with a task after an outcome. */
export interface Settled {
  /** `requeued`, `dlq`, `cancelled`, or the status of the result. */
  status: string;
  /** The time after which a requeued task is ready again. */
  delayMs?: number;
}

interface Report {
  task: string;
  outcome: Outcome;
  json: string;
  tries: number;
  /** Whether an earlier attempt to report may have had an effect. */
  isMaybeDone: boolean;
  begun: number;
  /** The number of refusals for a lack of capacity. */
  refusals: number;
  capacity: Capacity | undefined;
  resolve: (settled: Settled) => void;
  reject: (error: CodeqError) => void;
}

type Item = { result: Settled } | ({ result?: undefined } & Problem);

export class Reports {
  readonly #calls: Calls;
  #waiting: Report[] = [];
  #running = 0;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Reports an outcome and waits until the server accepts or refuses it. With `capacity`, it waits for room while the attempt lasts. */
  tell({ id: task, leaseToken = "" }: TaskRecord, outcome: Outcome, capacity?: Capacity): Promise<Settled> {
    return new Promise((resolve, reject) => {
      const json = reportJson(task, leaseToken, outcome);
      this.#enqueue({ task, outcome, json, tries: 0, refusals: 0, capacity, isMaybeDone: false, begun: performance.now(), resolve, reject });
    });
  }

  /** Fails the attempt whose outcome the server has refused. A failure keeps its message, type and stack. */
  async tellRefusal(task: TaskRecord, outcome: Outcome, { status = 0, message }: CodeqError, capacity?: Capacity): Promise<Settled> {
    const kind = outcome.kind === "retry" || status >= 500 || status === 401 ? "retry" : "failed";
    if (outcome.kind !== "completed") {
      const own = outcome.error.length > REFUSED_LENGTH_MAX ? `${outcome.error.slice(0, REFUSED_LENGTH_MAX)}...` : outcome.error;
      try {
        const error = `${own}; the server refused the report: ${message}`;
        return await this.tell(task, { kind, error, details: outcome.details }, capacity);
      } catch (error) {
        // The message or the stack itself can be the reason.
        if (!isAboutContent(CodeqError.from(error))) throw error;
      }
    }
    return this.tell(task, { kind, error: message }, capacity);
  }

  #enqueue(report: Report): void {
    this.#waiting.push(report);
    // Outcomes of the same turn of the event loop share a request.
    if (this.#waiting.length === 1) setImmediate(() => { this.#send(); });
  }

  #send(): void {
    while (this.#running < CALLS_MAX && this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, batchLength(this.#waiting));
      this.#running += 1;
      void this.#tellAll(batch).finally(() => {
        this.#running -= 1;
        this.#send();
      });
    }
  }

  async #tellAll(batch: readonly Report[]): Promise<void> {
    let items: readonly Item[] = [];
    let isMaybeDone: boolean;
    let failure: CodeqError | undefined;
    try {
      const body = `{"results":[${batch.map((report) => report.json).join(",")}]}`;
      const options = { headers: MINIMAL_ANSWER, retryMs: RETRY_MS, isPatient: true, endsWithoutCapacity: true };
      const call = post("/v1/codeq/tasks/batch/results", body, options);
      const called = await this.#calls.call<{ results: Item[] }>(call);
      items = called.body.results;
      isMaybeDone = called.isMaybeDone;
    } catch (error) {
      failure = CodeqError.from(error);
      isMaybeDone = !failure.definite;
    }
    for (const report of batch) report.isMaybeDone ||= isMaybeDone;
    // One outcome must not fail the others. The server may also accept only smaller batches.
    if (batch.length > 1 && failure && (isAboutContent(failure) || lacksCapacity(failure))) {
      const half = Math.ceil(batch.length / 2);
      await Promise.all([this.#tellAll(batch.slice(0, half)), this.#tellAll(batch.slice(half))]);
      return;
    }
    for (const [place, report] of batch.entries()) {
      const item = items[place];
      if (item?.result) {
        report.resolve(item.result);
        continue;
      }
      report.isMaybeDone ||= item?.definite === false;
      // The call has repeated the other failures of the whole request.
      if (item && !lacksCapacity(item) && !isFinal(item) && this.#repeat(report, item)) continue;
      const error = failure ?? (item ? CodeqError.of(item) : new CodeqError("unavailable", "the answer lacks the result"));
      if (lacksCapacity(error)) void this.#awaitCapacity(report, error);
      else if (report.isMaybeDone && isLeaseLost(error)) await this.#check(report, error);
      else report.reject(error);
    }
  }

  /** Reports again. Other reports pass during a pause. Returns false if the time is over. */
  #repeat(report: Report, problem: Problem): boolean {
    report.tries += 1;
    const wait = itemPauseMs(problem, report.tries);
    if (performance.now() - report.begun + wait >= RETRY_MS) return false;
    if (wait > 0) void this.#calls.pause(wait).then(() => { this.#enqueue(report); });
    else this.#enqueue(report);
    return true;
  }

  /** Reports again after a pause, unless the attempt must end. Other reports pass meanwhile. */
  async #awaitCapacity(report: Report, refusal: CodeqError): Promise<void> {
    report.refusals += 1;
    if (report.refusals === 1) {
      process.emitWarning(`the report of task ${report.task} is repeated until the server has space: ${refusal.message}`, "CodeqWarning");
    }
    if (await report.capacity?.pause(refusal, report.refusals)) {
      report.begun = performance.now();
      this.#enqueue(report);
    } else {
      report.reject(refusal);
    }
  }

  /** Handles a refusal that may be caused by an earlier attempt to report the same outcome: checks what the task shows. */
  async #check({ task, outcome, resolve, reject }: Report, error: CodeqError): Promise<void> {
    try {
      const call = { method: "GET", path: `${taskPath(task)}/result`, isIdempotent: true } as const;
      const { result } = (await this.#calls.call<{ result: { status: string; result?: unknown; error?: string } }>(call)).body;
      const isOwn =
        outcome.kind === "completed"
          ? result.status === "COMPLETED" && isDeepStrictEqual(result.result, parse(outcome.result, this.#calls.settings.hasBigints))
          : result.status === "FAILED" && result.error === outcome.error;
      if (isOwn) resolve({ status: result.status });
      else reject(error);
    } catch {
      reject(error);
    }
  }
}

function isAboutContent({ status }: CodeqError): boolean {
  return status === 400 || status === 413;
}

function reportJson(taskId: string, leaseToken: string, outcome: Outcome): string {
  if (outcome.kind === "completed") {
    const artifacts = outcome.artifacts === undefined ? "" : `,"artifacts":${outcome.artifacts}`;
    return `${JSON.stringify({ taskId, leaseToken, status: "COMPLETED" }).slice(0, -1)},"result":${outcome.result}${artifacts}}`;
  }
  const isRetry = outcome.kind === "retry";
  return JSON.stringify({
    taskId,
    leaseToken,
    status: "FAILED",
    // The server refuses a blank reason, and half of a surrogate pair.
    error: outcome.error.trim() === "" ? "no reason given" : outcome.error.slice(0, ERROR_LENGTH_MAX).toWellFormed(),
    ...outcome.details,
    retryable: isRetry || undefined,
    delaySeconds: isRetry && outcome.delayMs !== undefined ? Math.round(outcome.delayMs) / 1000 : undefined,
  });
}

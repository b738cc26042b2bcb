/** One run of a handler: its job, its interruptions, and what its end means for the task. */
import { type Calls, post } from "../calls.js";
import { checkNumber } from "../checks.js";
import {
  CodeqError,
  describe,
  InterruptedError,
  type Interruption,
  PermanentError,
  ReleaseError,
  releasesTask,
  RetryError,
} from "../errors.js";
import { type Job, type NewArtifact, storedResult } from "../handlers.js";
import { jobCalls, type Link, LINK, type LinkedJob, LOG, WORKER } from "../job-calls.js";
import { lineOf, type Lines } from "../logs.js";
import type { Middleware } from "../middleware.js";
import { guarded } from "../missing-results.js";
import { detailsOf, withDetails, withType } from "../stacks.js";
import { dateOf, type Dependency, type TaskRecord, taskPath, traceOf } from "../task.js";
import { TIMER_MAX_MS } from "../time.js";
import { Capacity } from "./capacity.js";
import { fetchOmitted } from "./dependencies.js";
import { BEFORE_LIMIT_MS, isLeaseLost } from "./leases.js";
import { ServerLink } from "./link.js";
import { type Logs, UnsentLog } from "./logs.js";
import type { Outcome } from "./reports.js";

/** How long a handler may continue after its lease was lost. Then the worker gives its slot to another task. */
const AFTER_LOSS_MS = 5_000;
/** The largest result that a server can be configured to accept. A server may close the connection before it has read a larger one. */
const RESULT_BYTES_MAX = 3 << 20;
/** The same for all artifacts of a result, in Base64: the server's limit for bodies, less the result. */
const ARTIFACT_BYTES_MAX = 12 << 20;
/** The default of the server's `queue.maxDelay`. The server replaces the error of a report that has a longer delay. */
const DELAY_DAYS_MAX = 3_650;

/** How an attempt ended. */
export type Verdict =
  /** `value` is what the handler returned or threw. */
  | { kind: "outcome"; outcome: Outcome; value: unknown }
  | { kind: "release"; delayMs: number }
  /** The server had no capacity for a request of the handler. */
  | { kind: "no-capacity"; error: unknown }
  | { kind: "lost"; error: unknown };

export const RELEASE: Verdict = { kind: "release", delayMs: 0 };
/** The stop of the worker has interrupted the handler. */
export const STOPPED: Verdict = { kind: "release", delayMs: 0 };

/** Returns what replaces `STOPPED` if interrupted attempts count. */
export function failureByStop(): Verdict {
  return failure("retry", new Error("the worker has stopped before the handler finished"));
}

/** What the attempts of a worker share. */
export interface Shared {
  calls: Calls;
  middleware: readonly Middleware[];
  logs: Logs;
}

export class Attempt {
  readonly task: TaskRecord;
  readonly job: Job;
  readonly #calls: Calls;
  readonly #middleware: readonly Middleware[];
  readonly #logs: Logs;
  readonly #leaseMs: number;
  readonly #dependsOn: Dependency[];
  #log: UnsentLog | undefined;
  /** The time at which the server ends the attempt. */
  #limitAt = Infinity;
  #link: Link | undefined;
  #capacity: Capacity | undefined;
  /** Made on demand, because a signal costs more than the rest of an attempt. */
  #controller: AbortController | undefined;
  #interruption: Interruption | undefined;
  #artifacts: object[] | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** Set while the handler runs. */
  #resolve: ((verdict: Verdict) => void) | undefined;

  constructor({ calls, middleware, logs }: Shared, task: TaskRecord, leaseMs: number) {
    this.task = task;
    this.#calls = calls;
    this.#middleware = middleware;
    this.#logs = logs;
    this.#leaseMs = leaseMs;
    this.#dependsOn = task.dependsOn?.map(guarded) ?? [];
    this.job = Attempt.#jobOf(this);
  }

  /** Made on demand, because most attempts never wait for capacity. */
  get capacity(): Capacity {
    return (this.#capacity ??= new Capacity(this.#calls, this.task, this.#leaseMs));
  }

  get isRunning(): boolean {
    return this.#resolve !== undefined;
  }

  /** Runs the handler until it ends or the attempt is abandoned. */
  run(handler: (payload: unknown, job: Job) => unknown): Promise<Verdict> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
      const limitMs = (this.task.attemptTimeoutSeconds ?? Infinity) * 1000 - BEFORE_LIMIT_MS;
      if (limitMs <= TIMER_MAX_MS) {
        this.#limitAt = performance.now() + limitMs + BEFORE_LIMIT_MS;
        this.#timer = setTimeout(() => { this.interrupt("timeout"); }, limitMs);
      }
      void this.#handle(handler);
    });
  }

  /** Asks a running handler to stop. A lost lease and the time limit override other reasons. */
  interrupt(reason: Interruption): void {
    const isForced = reason === "lease_lost" || reason === "timeout";
    if (!this.#resolve || this.#interruption === "lease_lost" || (this.#interruption && !isForced)) return;
    this.#interruption = reason;
    const error = new InterruptedError(reason);
    (this.#controller ??= new AbortController()).abort(error);
    if (reason === "timeout") this.end(exception("retry", withType(error, "HandlerTimeout")));
    if (reason === "lease_lost") {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => { this.end({ kind: "lost", error }); }, AFTER_LOSS_MS);
    }
  }

  /** Ends the attempt unless it has ended. What its handler still does is ignored. */
  end(verdict: Verdict): void {
    clearTimeout(this.#timer);
    this.#resolve?.(verdict);
    this.#resolve = undefined;
  }

  /** Sends the last lines of an attempt that has ended. Returns nothing if it has logged none. */
  finishLog(): Promise<void> | undefined {
    return this.#log?.finish(this.#limitAt - performance.now());
  }

  async #handle(handler: (payload: unknown, job: Job) => unknown): Promise<void> {
    try {
      if (this.#dependsOn.some((each) => each.resultOmitted)) await fetchOmitted(this.#calls, this.job, this.#dependsOn);
      this.end(this.#returned(await handler(this.task.payload, this.job)));
    } catch (error) {
      this.end(this.#thrown(error));
    }
  }

  #returned(value: unknown): Verdict {
    let result: string;
    try {
      result = storedResult(value, this.#calls.settings.hasBigints);
    } catch (cause) {
      return failure("failed", new Error("JSON cannot represent the result", { cause }));
    }
    const artifacts = this.#artifacts && JSON.stringify(this.#artifacts);
    const error = tooLarge("the result has", result, RESULT_BYTES_MAX) ?? tooLarge("the artifacts have", artifacts, ARTIFACT_BYTES_MAX);
    return error ? failure("failed", error) : { kind: "outcome", outcome: { kind: "completed", result, artifacts }, value };
  }

  #thrown(error: unknown): Verdict {
    try {
      const delayMs = error instanceof RetryError || error instanceof ReleaseError ? error.delayMs : undefined;
      if (delayMs !== undefined && delayMs > DELAY_DAYS_MAX * 86_400_000) {
        const text = `invalid delay of ${delayMs} ms, the maximum is ${DELAY_DAYS_MAX} days`;
        return exception("retry", withDetails(new Error(text, { cause: error }), detailsOf(error)));
      }
      if (error instanceof ReleaseError) return { kind: "release", delayMs: error.delayMs > 0 ? error.delayMs : 0 };
      if (error instanceof PermanentError) return exception("failed", error);
      if (releasesTask(error)) return { kind: "no-capacity", error };
      if (error instanceof RetryError) return exception("retry", error, delayMs && Math.max(delayMs, 0));
      if (this.#interruption === "lease_lost") return { kind: "lost", error: new InterruptedError("lease_lost") };
      // Functions that received the signal throw its reason, or an AbortError.
      const isInterrupted = error instanceof InterruptedError || (error as Partial<Error> | undefined)?.name === "AbortError";
      if (this.#interruption === "stopping" && isInterrupted) return STOPPED;
    } catch {
      // The thrown value has a getter that throws.
    }
    return error === undefined || error === null ? failure("retry", new Error(describe(error))) : exception("retry", error);
  }

  async #progress(percent: number, text: string): Promise<void> {
    checkNumber("percent", percent, 0, 100);
    const lease = { leaseToken: this.task.leaseToken, extendSeconds: this.#leaseMs / 1000 };
    const body = JSON.stringify({ ...lease, progress: Math.round(percent), progressText: text.toWellFormed() });
    try {
      const answer = await this.#calls.call<{ cancelRequested?: boolean }>(post(`${taskPath(this.task.id)}/heartbeat`, body));
      if (answer.body.cancelRequested) this.interrupt("cancelled");
    } catch (error) {
      if (error instanceof CodeqError && isLeaseLost(error)) this.interrupt("lease_lost");
      throw error;
    }
  }

  #addLines(lines: Lines): void {
    if (this.#resolve) (this.#log ??= new UnsentLog(this.#logs, this.task)).add(lines);
  }

  #attach({ name, contentType, ...source }: NewArtifact): void {
    const content = "url" in source ? { url: source.url } : { contentBase64: Buffer.from(source.content).toString("base64") };
    (this.#artifacts ??= []).push({ name, contentType, ...content });
  }

  /** The members are the object's own and need no `this`, so handlers can destructure and copy it. */
  static #jobOf(attempt: Attempt): LinkedJob {
    const { task } = attempt;
    const link = (): Link => (attempt.#link ??= new ServerLink(attempt.#calls, attempt.#middleware, task, attempt.capacity));
    // Spreading them would be several times slower.
    const { saved, save, step, addTasks, addBatch, batchResults } = jobCalls(link);
    return {
      id: task.id,
      queue: task.command,
      attempt: task.attempts ?? 1,
      maxAttempts: task.maxAttempts,
      createdAt: new Date(task.createdAt),
      labels: task.labels ?? {},
      batchId: task.batchId,
      dependsOn: attempt.#dependsOn,
      scheduleId: task.scheduleId,
      scheduledFor: dateOf(task.scheduledFor),
      trace: traceOf(task),
      progress: (percent, text = "") => {
        const recorded = attempt.#progress(percent, text);
        // Without this, a failure of a call that the handler does not await would end the process.
        recorded.catch(() => undefined);
        return recorded;
      },
      log: (...values) => {
        attempt.#addLines(lineOf(values));
      },
      attach: (artifact) => {
        attempt.#attach(artifact);
      },
      saved,
      save,
      step,
      addTasks,
      addBatch,
      batchResults,
      // Each worker has its own `Logs`, which shows no token if the job is printed.
      [WORKER]: attempt.#logs,
      [LINK]: link,
      [LOG]: (lines) => {
        attempt.#addLines(lines);
      },
      get signal() {
        return (attempt.#controller ??= new AbortController()).signal;
      },
      get interruption() {
        return attempt.#interruption;
      },
    };
  }
}

/** The worker fails the attempt. Its own stack would tell the user nothing. */
function failure(kind: "failed" | "retry", error: Error): Verdict {
  return { kind: "outcome", outcome: { kind, error: describe(error) }, value: error };
}

/** The attempt fails with the type and the stack of `error`. */
function exception(kind: "failed" | "retry", error: unknown, delayMs?: number): Verdict {
  return { kind: "outcome", outcome: { kind, error: describe(error), details: detailsOf(error), delayMs }, value: error };
}

function tooLarge(subject: string, json: string | undefined, bytesMax: number): CodeqError | undefined {
  const bytes = json === undefined ? 0 : Buffer.byteLength(json);
  if (bytes <= bytesMax) return undefined;
  return new CodeqError("result_too_large", `${subject} ${bytes} bytes, no server accepts more than ${bytesMax}`);
}

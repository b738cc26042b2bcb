/**
 * A worker: runs a handler for each task that it claims, and reports the outcomes.
 *
 * It stops in phases. First it claims no more tasks, and running handlers have `graceMs` to finish. Then it aborts the signals of the
 * remaining handlers, which have `stopMs` to end. Finally it returns the remaining tasks, or with `countInterrupted` fails their attempts,
 * and ignores what their handlers still do. It extends the leases in all phases.
 * If an operator drains the worker, the first phase has no time limit until the worker is also stopped.
 */
import { AsyncResource } from "node:async_hooks";
import { once, setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { getCACertificates } from "node:tls";

import { type Calls, post } from "../calls.js";
import { checkNumber } from "../checks.js";
import { CodeqError, describe } from "../errors.js";
import type { Handler, Job } from "../handlers.js";
import { HttpEndpoint } from "../http/server.js";
import { claimHeaders } from "../identity.js";
import { ISOLATED } from "../isolation/mark.js";
import { register } from "../local-workers.js";
import { aroundHandler, type Middleware } from "../middleware.js";
import { lacksCapacity, pauseMs } from "../repeat.js";
import { type TaskRecord, taskPath } from "../task.js";
import { within } from "../time.js";
import { Attempt, failureByStop, RELEASE, type Shared, STOPPED, type Verdict } from "./attempt.js";
import { RELEASE_DELAY_MS } from "./capacity.js";
import { Claims } from "./claims.js";
import { Declarer } from "./declarer.js";
import { type CompletedEvent, notify, type WorkerEvent } from "./events.js";
import { type Keeper, LocalKeeper } from "./keeper.js";
import { type Interrupt, isLeaseLost, leaseKey } from "./leases.js";
import { Logs } from "./logs.js";
import { handlersOf, type Settings, settingsOf, type WorkerOptions } from "./options.js";
import { type Outcome, Reports, type Settled } from "./reports.js";
import { Slots } from "./slots.js";
import { ThreadKeeper } from "./thread.js";

/** Number of tasks that a worker processed, by outcome. */
export interface WorkerSummary {
  completed: number;
  /** Tasks that ended without completing: failed, dead after the last attempt, or cancelled. */
  failed: number;
  /** Failed attempts that are retried. */
  retried: number;
  /** Tasks that the worker returned. Their attempts do not count. */
  released: number;
  /** Tasks whose lease was lost or whose outcome did not reach the server. */
  lost: number;
}

/** @internal What a worker needs of its client. */
export interface Owner {
  calls: Calls;
  middleware: readonly Middleware[];
  onStopped: (worker: Worker) => void;
}

const SIGNALS = ["SIGTERM", "SIGINT"];
/** Time that the last outcomes get to reach a server. After it, their tasks become ready again when their leases expire. */
const LAST_REPORTS_MS = 5_000;

export class Worker {
  readonly #owner: Owner;
  readonly #shared: Shared;
  readonly #handlers: ReadonlyMap<string, Handler>;
  readonly #settings: Settings;
  readonly #keeper: Keeper;
  readonly #reports: Reports;
  readonly #slots: Slots;
  /** Each handler begins in this context. What it changes with `enterWith` reaches neither other handlers nor the worker's token. */
  readonly #context = new AsyncResource("CodeqWorker");
  /** The attempts by their lease, until the server has their outcomes. */
  readonly #attempts = new Map<string, Attempt>();
  readonly #summary: WorkerSummary = { completed: 0, failed: 0, retried: 0, released: 0, lost: 0 };
  /** Aborted when the worker claims no more tasks. */
  readonly #draining = new AbortController();
  /** Aborted when the grace period begins. */
  readonly #stopping = new AbortController();
  readonly #finished: Promise<WorkerSummary>;
  #releasesInARow = 0;
  /** Ends the grace period early. */
  #hurry: (() => void) | undefined;
  #refusal: CodeqError | undefined;
  #isAwaited = false;

  /** @internal */
  constructor(owner: Owner, handlers: object, options: WorkerOptions) {
    this.#owner = owner;
    this.#shared = { calls: owner.calls, middleware: owner.middleware, logs: new Logs(owner.calls) };
    this.#settings = settingsOf(options);
    this.#handlers = handlersOf(handlers, this.#settings.concurrency, options.queues);
    const declarer = Declarer.of(owner.calls, options);
    this.#slots = new Slots(this.#settings.concurrency);
    this.#reports = new Reports(owner.calls);
    this.#keeper = keeperOf(owner.calls, this.#settings, (key, reason) => this.#attempts.get(key)?.interrupt(reason));
    // Each pause and each resting slot listens.
    setMaxListeners(0, this.#draining.signal);
    this.#finished = this.#run(declarer);
    this.#finished.catch(() => {
      if (!this.#isAwaited) process.exitCode ??= 1;
    });
  }

  /**
   * Settles when the worker has stopped, also after an operator has drained it. Rejects if the server refuses its claims. If the
   * program does not use this promise, a refusal sets the exit status of the process to 1.
   */
  get finished(): Promise<WorkerSummary> {
    this.#isAwaited = true;
    return this.#finished;
  }

  /**
   * Claims no more tasks, lets running handlers finish for up to `graceMs` and reports their outcomes. Then interrupts the handlers and
   * returns their tasks. A second call with `graceMs: 0` interrupts them at once.
   */
  async stop(options: { graceMs?: number } = {}): Promise<WorkerSummary> {
    const { graceMs = this.#settings.graceMs } = options;
    checkNumber("graceMs", graceMs, 0);
    this.#settings.graceMs = graceMs;
    if (this.#stopping.signal.aborted && graceMs === 0) this.#hurry?.();
    this.#stopping.abort();
    this.#drain();
    return this.#finished.catch(() => this.#summary);
  }

  /** The same as `stop`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async #run(declarer: Declarer | undefined): Promise<WorkerSummary> {
    if (ISOLATED in globalThis) {
      // It would start further isolated handlers, which would start further workers.
      const text = "worker() does nothing in an isolated handler; start the worker in a module that no handler imports";
      process.emitWarning(text, "CodeqWarning");
      return this.#summary;
    }
    if (this.#settings.stopOnSignals) for (const name of SIGNALS) process.on(name, this.#onSignal);
    const { signal } = this.#draining;
    const claims = new Claims({
      queues: [...this.#handlers.keys()],
      settings: this.#settings,
      keeper: this.#keeper,
      slots: this.#slots,
      draining: signal,
      isTokenRenewed: typeof this.#owner.calls.settings.token === "function",
      servers: this.#owner.calls.endpoints.length,
      start: (task) => void this.#work(task),
      emit: (event) => { this.#emit(event); },
      refused: (error) => {
        this.#refusal = error;
        this.#emit({ type: "refused", error });
        this.#stopping.abort();
        this.#drain();
      },
      drained: () => {
        console.error("codeq: an operator drains this worker; it claims no more tasks, and ends when its running tasks have");
        this.#drain();
      },
    });
    const unregister = register({ urls: this.#owner.calls.endpoints.map(({ url }) => url), queues: [...this.#handlers.keys()] });
    void declarer?.run(signal);
    const claiming = claims.run();
    await new Promise((resolve) => { signal.addEventListener("abort", resolve); });
    await this.#finish(claiming);
    unregister();
    this.#keeper.close();
    for (const name of SIGNALS) process.off(name, this.#onSignal);
    this.#owner.onStopped(this);
    if (this.#refusal) throw this.#refusal;
    return this.#summary;
  }

  readonly #onSignal = (): void => {
    if (!this.#stopping.signal.aborted) {
      void this.stop();
      return;
    }
    // A third signal ends the process.
    for (const name of SIGNALS) process.off(name, this.#onSignal);
    void this.stop({ graceMs: 0 });
  };

  /** Claims no more tasks. */
  #drain(): void {
    if (this.#draining.signal.aborted) return;
    this.#draining.abort();
    this.#keeper.withdraw();
    this.#slots.wake();
  }

  /** Processes a task until the server has accepted its outcome. */
  async #work(task: TaskRecord): Promise<void> {
    const { middleware } = this.#owner;
    const { signal } = this.#draining;
    const key = leaseKey(task);
    const attempt = new Attempt(this.#shared, task, this.#settings.leaseMs);
    this.#attempts.set(key, attempt);
    // A task that arrives after the stop returns to its queue.
    const handler = signal.aborted ? undefined : this.#handlers.get(task.command);
    const ending = handler
      ? await attempt.run((payload, job) => this.#context.runInAsyncScope(aroundHandler, undefined, middleware, handler, { payload, job }))
      : RELEASE;
    const verdict = ending === STOPPED && this.#settings.countInterrupted ? failureByStop() : ending;
    const isCompleted = verdict.kind === "outcome" && verdict.outcome.kind === "completed";
    if (isCompleted) this.#slots.completed();
    const lastLines = attempt.finishLog();
    if (lastLines) await lastLines;
    await this.#settle(attempt, verdict);
    this.#keeper.forget(key);
    this.#releasesInARow = verdict.kind === "release" && verdict.delayMs === 0 ? this.#releasesInARow + 1 : 0;
    if (this.#releasesInARow > 0) {
      // The next claim may return the same task at once, so the slot rests for a time that grows with each release.
      await sleep(pauseMs(this.#releasesInARow), undefined, { signal }).catch(() => undefined);
    }
    this.#attempts.delete(key);
    if (isCompleted) this.#slots.reported();
    else this.#slots.release(1);
    if (signal.aborted) this.#slots.wake();
  }

  /** Reports how an attempt ended, and counts it. */
  async #settle(attempt: Attempt, verdict: Verdict): Promise<void> {
    const { job } = attempt;
    try {
      if (verdict.kind === "outcome") await this.#reportOrRelease(attempt, verdict.outcome, verdict.value);
      else if (verdict.kind === "release") await this.#release(attempt, verdict.delayMs);
      else if (verdict.kind === "no-capacity") await this.#releaseForCapacity(attempt, verdict.error);
      else this.#lost(job, verdict.error);
    } catch (error) {
      // The error of the handler would otherwise appear nowhere.
      const hasFailed = verdict.kind === "outcome" && verdict.outcome.kind !== "completed";
      this.#lost(job, hasFailed ? withCause(error, verdict.value) : error);
    }
  }

  async #reportOrRelease(attempt: Attempt, outcome: Outcome, value: unknown): Promise<void> {
    try {
      await this.#report(attempt, outcome, value);
    } catch (error) {
      if (!(error instanceof CodeqError) || !lacksCapacity(error)) throw error;
      await this.#releaseForCapacity(attempt, error);
    }
  }

  #releaseForCapacity(attempt: Attempt, refusal: unknown): Promise<void> {
    const text = `task ${attempt.task.id} is released, because the server has no capacity; the attempt does not count`;
    process.emitWarning(`${text}: ${describe(refusal)}`, "CodeqWarning");
    return this.#release(attempt, RELEASE_DELAY_MS);
  }

  /**
   * Reports an outcome. If the server refuses it, for example because the result is too large, reports the refusal as the error of the
   * attempt. Otherwise the task would be repeated after its lease and refused again.
   */
  async #report(attempt: Attempt, outcome: Outcome, value: unknown): Promise<void> {
    const { job } = attempt;
    let settled: Settled;
    try {
      settled = await this.#reports.tell(attempt.task, outcome, attempt.capacity);
    } catch (refusal) {
      if (!(refusal instanceof CodeqError) || refusal.status === undefined || isLeaseLost(refusal) || lacksCapacity(refusal)) throw refusal;
      const error = outcome.kind === "completed" ? refusal : withCause(refusal, value);
      this.#failed(job, error, await this.#reports.tellRefusal(attempt.task, outcome, refusal, attempt.capacity));
      return;
    }
    if (outcome.kind !== "completed") {
      this.#failed(job, value, settled);
      return;
    }
    this.#summary.completed += 1;
    this.#emit({ type: "completed", job, result: value });
  }

  async #release({ task, job }: Attempt, delayMs: number): Promise<void> {
    const body = JSON.stringify({ leaseToken: task.leaseToken, delaySeconds: delayMs > 0 ? Math.round(delayMs) / 1000 : undefined });
    const { body: settled } = await this.#owner.calls.call<Settled>(post(`${taskPath(task.id)}/abandon`, body, { isPatient: true }));
    if (settled.status === "cancelled") this.#failed(job, job.signal.reason, settled);
    else this.#summary.released += 1;
  }

  #failed(job: Job, error: unknown, { status, delayMs = 0 }: Settled): void {
    const nexts = { requeued: "retry", dlq: "dead", cancelled: "cancelled" } as const;
    const next = status in nexts ? nexts[status as keyof typeof nexts] : "failed";
    this.#summary[next === "retry" ? "retried" : "failed"] += 1;
    this.#emit({ type: "failed", job, error, next, delayMs });
  }

  #lost(job: Job, error: unknown): void {
    this.#summary.lost += 1;
    this.#emit({ type: "lost", job, error });
  }

  /** Waits for the last claims and the running handlers, in phases. */
  async #finish(claiming: Promise<void>): Promise<void> {
    const idle = (async (): Promise<void> => {
      await claiming;
      while (this.#attempts.size > 0) await this.#slots.changed();
    })();
    const hurried = new Promise<void>((resolve) => {
      this.#hurry = resolve;
    });
    if (!this.#stopping.signal.aborted) await Promise.race([idle, once(this.#stopping.signal, "abort")]);
    await within(Promise.race([idle, hurried]), this.#settings.graceMs);
    for (const attempt of this.#attempts.values()) attempt.interrupt("stopping");
    await within(idle, this.#settings.stopMs);
    warnOfRunning([...this.#attempts.values()].filter(({ isRunning }) => isRunning));
    for (const attempt of this.#attempts.values()) {
      attempt.end(STOPPED);
      attempt.capacity.stop();
    }
    await within(idle, Math.max(this.#settings.stopMs, LAST_REPORTS_MS));
  }

  #emit(event: WorkerEvent | CompletedEvent): void {
    const onEvent: (event: WorkerEvent) => unknown = this.#settings.onEvent;
    if (event.type !== "completed") notify(() => onEvent(event));
    for (const middleware of this.#owner.middleware) notify(() => middleware.onEvent?.(event));
  }
}

function warnOfRunning(attempts: readonly Attempt[]): void {
  if (attempts.length === 0) return;
  const text = `the worker has stopped, but the handlers of these tasks still run: ${attempts.map(({ task }) => task.id).join(", ")}`;
  process.emitWarning(`${text}; they can keep the process alive, so call process.exit() after worker.finished`, "CodeqWarning");
}

/** Returns a copy of the error of a call, which several reports can share, with a cause. */
function withCause(error: unknown, cause: unknown): CodeqError {
  return Object.assign(CodeqError.of(CodeqError.from(error).toProblem()), { cause });
}

/** Returns a keeper in a thread of its own, if such a thread can connect to the servers. */
function keeperOf(calls: Calls, { leaseMs, blockedMs, instance, concurrency }: Settings, interrupt: Interrupt): Keeper {
  const settings = { leaseMs, headers: claimHeaders(instance, concurrency) };
  const addresses = calls.endpoints.filter((endpoint) => endpoint instanceof HttpEndpoint).map(({ address }) => address);
  if (blockedMs === 0 || addresses.length < calls.endpoints.length || ISOLATED in globalThis) {
    return new LocalKeeper(calls, settings, interrupt);
  }
  const { timeoutMs, token } = calls.settings;
  const client = { addresses, preferred: calls.preferred, timeoutMs, isTokenRenewed: typeof token === "function" };
  const usesAuthorities = addresses.some(({ url, tls }) => url.startsWith("https:") && tls?.ca === undefined);
  const authorities = usesAuthorities ? getCACertificates() : undefined;
  return new ThreadKeeper(calls, { ...settings, ...client, authorities, blockedMs }, interrupt);
}

/** Sends new tasks to the server, and repeats those that it could not accept. */
import { setTimeout as sleep } from "node:timers/promises";

import type { Calls } from "./calls.js";
import { batchLength, type Draft, post } from "./creation.js";
import { CodeqError, type Problem } from "./errors.js";
import { isFinal, pauseMs } from "./repeat.js";
import { type SessionKey, Sessions } from "./session.js";
import type { TaskRecord } from "./task.js";

/** The outcome for one task. */
export type Creation = { task: TaskRecord; isReplayed: boolean } | { error: CodeqError };

/** A task whose first request is due or has been sent. */
interface Pending {
  readonly json: string;
  readonly key: SessionKey | undefined;
  /** Whether a request may have created the task. */
  isMaybeDone: boolean;
  readonly done: (creation: Creation) => void;
}

/** A task that the server could not accept now. */
interface Deferred {
  pending: Pending;
  problem: Problem;
}

type Item = { task: TaskRecord; replayed?: boolean } | ({ task?: undefined } & Problem);

export class Creator {
  readonly #calls: Calls;
  readonly #sessions = new Sessions();

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Creates one task. */
  create(draft: Draft, retryMs?: number): Promise<Creation> {
    return new Promise((resolve) => void this.#sendOne(this.#begin(draft, resolve), retryMs));
  }

  /**
   * Creates tasks in their order, and returns an outcome for each. Each request has the client's time for repetitions.
   * After a request has used up that time, the remaining tasks are not sent.
   */
  async createAll(drafts: readonly Draft[]): Promise<Creation[]> {
    const creations: Creation[] = [];
    let obstacle: CodeqError | undefined;
    let start = 0;
    while (start < drafts.length && !obstacle) {
      const length = batchLength(drafts, start);
      const batch = drafts.slice(start, start + length).map((draft, index) => {
        const place = start + index;
        return this.#begin(draft, (creation) => (creations[place] = creation));
      });
      obstacle = await this.#sendAll(batch);
      start += length;
    }
    if (obstacle) {
      const error = new CodeqError(obstacle.code, "the task was not sent, because earlier ones failed", { cause: obstacle });
      for (; start < drafts.length; start += 1) creations[start] = { error };
    }
    return creations;
  }

  /** Gives a task its key. */
  #begin({ json, isKeyed }: Draft, done: Pending["done"]): Pending {
    if (isKeyed) return { json, key: undefined, isMaybeDone: false, done };
    const key = this.#sessions.key();
    return { json: `{"idempotencyKey":"${key.text}",${json.slice(1)}`, key, isMaybeDone: false, done };
  }

  #end({ key, done }: Pending, creation: Creation): void {
    if (key) this.#sessions.end(key, "task" in creation || creation.error.definite);
    done(creation);
  }

  async #sendOne(pending: Pending, retryMs?: number): Promise<void> {
    try {
      const { body, isReplayed } = await this.#calls.call<TaskRecord>({ ...post("/v1/codeq/tasks", pending.json), retryMs });
      this.#end(pending, { task: body, isReplayed });
    } catch (error) {
      this.#end(pending, { error: CodeqError.from(error) });
    }
  }

  /** Ends each task of `batch`. Returns the error that later requests would also get, if there is one. */
  async #sendAll(batch: readonly Pending[]): Promise<CodeqError | undefined> {
    const end = performance.now() + this.#calls.retryMs;
    for (let tries = 1, open = batch; ; tries += 1) {
      const deferred: Deferred[] = [];
      const obstacle = await this.#request(open, end, deferred);
      if (deferred.length === 0) return obstacle;
      const wait = Math.max(pauseMs(tries), ...deferred.map(({ problem }) => problem.retryAfterMs ?? 0));
      if (obstacle || performance.now() + wait >= end) {
        for (const { pending, problem } of deferred) this.#end(pending, { error: CodeqError.of(problem, !pending.isMaybeDone) });
        return obstacle ?? CodeqError.of(deferred[0]!.problem);
      }
      await sleep(wait);
      open = deferred.map(({ pending }) => pending);
    }
  }

  /** Sends one request. Splits it if the server accepts only smaller ones, or refuses it because of one task. */
  async #request(batch: readonly Pending[], end: number, deferred: Deferred[]): Promise<CodeqError | undefined> {
    let items: readonly Item[];
    try {
      const body = `{"tasks":[${batch.map(({ json }) => json).join(",")}]}`;
      const retryMs = Math.max(end - performance.now(), 0);
      const called = await this.#calls.call<{ results: Item[] }>({ ...post("/v1/codeq/tasks/batch", body), retryMs });
      for (const pending of batch) pending.isMaybeDone ||= called.isMaybeDone;
      items = called.body.results;
    } catch (thrown) {
      const error = CodeqError.from(thrown);
      for (const pending of batch) pending.isMaybeDone ||= !error.definite;
      const isAboutTasks = error.status === 400 || error.status === 413;
      if (isAboutTasks && batch.length > 1) {
        const half = Math.ceil(batch.length / 2);
        const first = await this.#request(batch.slice(0, half), end, deferred);
        return (await this.#request(batch.slice(half), end, deferred)) ?? first;
      }
      for (const pending of batch) this.#end(pending, { error: pending.isMaybeDone ? error.indefinite() : error });
      return isAboutTasks ? undefined : error;
    }
    for (const [place, pending] of batch.entries()) {
      const item = items[place] ?? { status: 502, code: "unavailable", detail: "the answer lacks the task", definite: false };
      if (item.task) {
        this.#end(pending, { task: item.task, isReplayed: item.replayed === true && !pending.isMaybeDone });
        continue;
      }
      pending.isMaybeDone ||= !item.definite;
      if (isFinal(item)) this.#end(pending, { error: CodeqError.of(item, !pending.isMaybeDone) });
      else deferred.push({ pending, problem: item });
    }
    return undefined;
  }
}

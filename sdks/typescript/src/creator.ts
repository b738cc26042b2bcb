/** Sends new tasks to the server, and repeats those that it could not accept. */
import { AsyncResource } from "node:async_hooks";
import { setImmediate } from "node:timers";

import { type Called, type Calls, post, unanswered } from "./calls.js";
import { clusterOf } from "./cluster.js";
import { batchLength, type Draft, MINIMAL_ANSWER, traceHeaders } from "./creation.js";
import { CodeqError, type Problem } from "./errors.js";
import { parse } from "./json.js";
import { isFinal, itemPauseMs } from "./repeat.js";
import type { SessionKey, Sessions } from "./session.js";
import type { TaskRecord } from "./task.js";
import type { Warning } from "./warnings.js";

/** The outcome for one task. */
export type Creation = { task: TaskRecord; isReplayed: boolean } | { error: CodeqError };

/** The caller of a deferred creation. Its context can select the result of the `token` function, and so the tenant. */
interface Caller {
  readonly token: string;
  readonly context: AsyncResource;
}

/** A task whose first request is due or has been sent. */
interface Pending {
  readonly draft: Draft;
  /** Absent if the token is fixed, or if the task is sent in the context of its caller. */
  readonly caller: Caller | undefined;
  key: SessionKey | undefined;
  /** Number of keys that it had before. */
  renewals: number;
  /** Whether a request may have created the task. */
  isMaybeDone: boolean;
  /** Whether a call of `create` shares its request with others. */
  isShared?: boolean;
  readonly done: (creation: Creation) => void;
}

/** A task that the server could not accept now. */
interface Deferred {
  pending: Pending;
  problem: Problem;
}

/** The call that creates one task. */
interface Queued extends Draft {
  readonly caller: Caller | undefined;
  readonly done: Pending["done"];
}

type Item = { task: TaskRecord; replayed?: boolean } | ({ task?: undefined } & Problem);

/** The beginning of a field that belongs to one task of a request. */
const ITEM_FIELD = /^tasks\[(\d+)\]\.?/;
/** For a session key, these refusals show that a copy of this process uses the same session. */
const COPY_CODES = ["sequence_settled", "idempotency_conflict"];
/** Limit of new keys for a task. It needs a second one only if the process is copied again. */
const RENEWALS_MAX = 3;

export class Creator {
  readonly #calls: Calls;
  readonly #isSharing: boolean;
  readonly #sessions: Sessions;
  /** The tasks of this turn of the event loop. */
  readonly #queued: Queued[] = [];
  /** Number of tasks that have begun and not ended. */
  #open = 0;

  /** Without `isSharing`, each creation is sent at once. */
  constructor(calls: Calls, isSharing: boolean) {
    this.#calls = calls;
    this.#isSharing = isSharing;
    this.#sessions = clusterOf(calls.endpoints).sessions;
  }

  /**
   * Creates one task. The tasks of one turn of the event loop share requests if they have the same token, and no time limit of
   * their own.
   */
  create(draft: Draft, retryMs?: number): Promise<Creation> {
    return new Promise((done) => {
      if (retryMs !== undefined || !this.#isSharing) {
        void this.#sendOne(this.#begin(draft, done), retryMs);
      } else if (typeof this.#calls.settings.token === "function") {
        const context = new AsyncResource("CodeqCreate");
        void this.#calls.callerToken().then((token) => {
          if (typeof token === "string") this.#queue(draft, done, { token, context });
          else done({ error: token });
        });
      } else {
        this.#queue(draft, done);
      }
    });
  }

  /**
   * Creates tasks in their order, and returns an outcome for each. Each request has `retryMs` for repetitions.
   * After a request has used up that time, the remaining tasks are not sent.
   */
  async createAll(drafts: readonly Draft[], retryMs?: number): Promise<Creation[]> {
    const creations: Creation[] = [];
    let obstacle: CodeqError | undefined;
    let start = 0;
    while (start < drafts.length && !obstacle) {
      const length = batchLength(drafts, start);
      const batch = drafts.slice(start, start + length).map((draft, index) => {
        const place = start + index;
        return this.#begin(draft, (creation) => (creations[place] = creation));
      });
      obstacle = await this.#sendAll(batch, retryMs);
      start += length;
    }
    if (obstacle) {
      const error = new CodeqError(obstacle.code, "the task was not sent, because earlier ones failed", { cause: obstacle });
      for (; start < drafts.length; start += 1) creations[start] = { error };
    }
    return creations;
  }

  #queue({ json, payloadJson, sessionField, trace }: Draft, done: Pending["done"], caller?: Caller): void {
    this.#queued.push({ json, payloadJson, sessionField, trace, caller, done });
    if (this.#queued.length > 1) return;
    // A busy producer also gathers the tasks of other callbacks. For a single task, that wait only costs time.
    // A promise also runs under the fake timers of Jest, which stop `process.nextTick` and `queueMicrotask`.
    if (this.#open > 0) setImmediate(this.#sendQueued);
    else void Promise.resolve().then(this.#sendQueued);
  }

  readonly #sendQueued = (): void => {
    for (const queued of Map.groupBy(this.#queued.splice(0), ({ caller }) => caller?.token).values()) {
      for (let start = 0; start < queued.length; ) {
        const length = queued.length === 1 ? 1 : batchLength(queued, start);
        const batch = queued.slice(start, start + length).map((task) => this.#begin(task, task.done, task.caller));
        for (const pending of batch) pending.isShared = true;
        void (length === 1 ? this.#sendOne(batch[0]!) : this.#sendAll(batch));
        start += length;
      }
    }
  };

  /** Gives a task its key. */
  #begin(draft: Draft, done: Pending["done"], caller?: Caller): Pending {
    this.#open += 1;
    return { draft, caller, key: draft.sessionField && this.#sessions.key(), renewals: 0, isMaybeDone: false, done };
  }

  /** Ends a task with its error, or returns true if it has got the key of a new session and must be sent again. */
  #renewOrFail(pending: Pending, error: CodeqError): boolean {
    if (!pending.key || !COPY_CODES.includes(error.code) || pending.renewals === RENEWALS_MAX) {
      this.#end(pending, { error });
      return false;
    }
    if (!error.definite) {
      this.#end(pending, { error: unanswered({ kind: "lost", why: "a copy of this process uses its session" }, true) });
      return false;
    }
    this.#sessions.leave(pending.key);
    pending.key = this.#sessions.key();
    pending.renewals += 1;
    return true;
  }

  #end({ draft, key, done }: Pending, creation: Creation): void {
    // A task without a payload has the one that was sent. The caller may have changed its own object since.
    if ("task" in creation && creation.task.payload === undefined) {
      creation.task.payload = parse(draft.payloadJson, this.#calls.settings.hasBigints);
    }
    this.#open -= 1;
    if (key) this.#sessions.end(key, "task" in creation || creation.error.definite);
    done(creation);
  }

  async #sendOne(pending: Pending, retryMs?: number): Promise<void> {
    try {
      const call = post("/v1/codeq/tasks", keyedJson(pending), { headers: headersOf(pending), retryMs });
      const { caller } = pending;
      call.token = caller?.token;
      const send = (): Promise<Called<TaskRecord>> => this.#calls.call(call);
      const { body, isReplayed } = await (caller ? caller.context.runInAsyncScope(send) : send());
      this.#end(pending, { task: body, isReplayed: isReplayed && !pending.isMaybeDone });
    } catch (thrown) {
      const error = CodeqError.from(thrown);
      const ofAll = pending.isMaybeDone ? CodeqError.of(error.toProblem(), false) : error;
      if (this.#renewOrFail(pending, ofAll)) await this.#sendOne(pending, retryMs);
    }
  }

  /** Ends each task of `batch`. Returns the error that later requests would also get, if there is one. */
  async #sendAll(batch: readonly Pending[], retryMs?: number): Promise<CodeqError | undefined> {
    const end = performance.now() + (retryMs ?? this.#calls.settings.retryMs);
    for (let tries = 1, open = batch; ; tries += 1) {
      const deferred: Deferred[] = [];
      const obstacle = await this.#request(open, tries === 1 ? retryMs : Math.max(end - performance.now(), 1), deferred);
      if (deferred.length === 0) return obstacle;
      const wait = Math.max(...deferred.map(({ problem }) => itemPauseMs(problem, tries)));
      if (obstacle || performance.now() + wait >= end) {
        for (const { pending, problem } of deferred) this.#end(pending, { error: CodeqError.of(problem, !pending.isMaybeDone) });
        return obstacle ?? CodeqError.of(deferred[0]!.problem);
      }
      if (wait > 0) await this.#calls.pause(wait);
      open = deferred.map(({ pending }) => pending);
    }
  }

  /** Sends one request. Splits it if the server accepts only smaller ones, or refuses it because of one task. */
  async #request(batch: readonly Pending[], retryMs: number | undefined, deferred: Deferred[]): Promise<CodeqError | undefined> {
    const { caller } = batch[0]!;
    let items: readonly Item[];
    try {
      const body = `{"tasks":[${batch.map(keyedJson).join(",")}]}`;
      const call = post("/v1/codeq/tasks/batch", body, { headers: headersOf(batch[0]!), retryMs });
      call.token = caller?.token;
      call.isShared = caller !== undefined;
      const called = await this.#calls.call<{ results: Item[]; warnings?: Warning[] }>(call);
      for (const pending of batch) pending.isMaybeDone ||= called.isMaybeDone;
      items = called.body.results;
      for (const warning of called.body.warnings ?? []) addWarning(items, warning);
    } catch (thrown) {
      const error = CodeqError.from(thrown);
      for (const pending of batch) pending.isMaybeDone ||= !error.definite;
      if (caller && error.status === 401) {
        for (const pending of batch) void this.#sendOne(pending);
        return undefined;
      }
      const isAboutTasks = error.status === 400 || error.status === 413;
      if (isAboutTasks && batch.length > 1) {
        const half = Math.ceil(batch.length / 2);
        const first = await this.#request(batch.slice(0, half), retryMs, deferred);
        return (await this.#request(batch.slice(half), retryMs, deferred)) ?? first;
      }
      for (const pending of batch) this.#end(pending, { error: CodeqError.of(error.toProblem(), !pending.isMaybeDone) });
      return isAboutTasks ? undefined : error;
    }
    const renewed: Pending[] = [];
    for (const [place, pending] of batch.entries()) {
      const item = items[place] ?? { status: 502, code: "unavailable", detail: "the answer lacks the task", definite: false };
      if (item.task) {
        this.#end(pending, { task: item.task, isReplayed: item.replayed === true && !pending.isMaybeDone });
        continue;
      }
      pending.isMaybeDone ||= !item.definite;
      const isCopied = pending.key && COPY_CODES.includes(item.code);
      if (!isFinal(item)) deferred.push({ pending, problem: item });
      // Only the refusal of a single task has all members of an error, such as `field`.
      else if (pending.isShared && !pending.isMaybeDone && !isCopied) void this.#sendOne(pending);
      else if (this.#renewOrFail(pending, CodeqError.of(item, !pending.isMaybeDone))) renewed.push(pending);
    }
    return renewed.length > 0 ? this.#request(renewed, retryMs, deferred) : undefined;
  }
}

function headersOf({ draft: { trace } }: Pending): Record<string, string> {
  return trace ? { ...MINIMAL_ANSWER, ...traceHeaders(trace) } : MINIMAL_ANSWER;
}

function keyedJson({ draft: { json, sessionField }, key }: Pending): string {
  return key && sessionField ? `{"${sessionField}":"${key.text}",${json.slice(1)}` : json;
}

/** Gives a warning of a request to the task that it concerns, or to all. */
function addWarning(items: readonly Item[], { field, detail }: Warning): void {
  const place = ITEM_FIELD.exec(field)?.[1];
  for (const item of place === undefined ? items : [items[Number(place)]]) {
    if (item?.task) (item.task.warnings ??= []).push({ field: field.replace(ITEM_FIELD, ""), detail });
  }
}

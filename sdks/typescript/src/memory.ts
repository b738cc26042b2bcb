/** Answers the requests of the client from memory, with the rules of the server that tests of an application can notice. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { type Answer, type Endpoint, type Exchange, Missed } from "./endpoint.js";
import { CodeqError, type ErrorDetails, type Problem } from "./errors.js";
import { STATE_BYTES_MAX, STATE_TOO_LARGE } from "./job-calls.js";
import { parse, stringify } from "./json.js";
import { type BatchBody, type ChildrenBody, MemoryBatches } from "./memory-batches.js";
import { type LogBody, MemoryLogs } from "./memory-logs.js";
import { checkBatch, checkTask, type TaskBody } from "./memory-rules.js";
import type { MemoryWarnings } from "./memory-warnings.js";
import { SESSION_PREFIX } from "./session.js";
import { type CreateOptions, isEnded, type TaskRecord } from "./task.js";

/** Default limit of attempts on the server. */
const ATTEMPTS_MAX = 5;
const BATCHES = "/v1/codeq/batches";
const EXACT = { hasBigints: true };
/** The honoured options that a server may compare when an idempotency key is repeated. */
const COMPARED = ["priority", "maxAttempts", "labels", "attemptTimeoutSeconds"] as const;
const DISCARDED = { field: "payload", detail: "the task with this key is running, so the new payload is discarded; use debounce" };

interface Stored extends TaskRecord, Pick<CreateOptions, "idempotencyMode"> {
  priority: number;
  attempts: number;
  idempotencyKey?: string;
  sessionKey?: string;
  cancelRequested?: boolean;
  /** The result that a worker reported. */
  result?: { taskId: string; status: string; result?: unknown; error?: string; attempt: number };
}

interface Report extends ErrorDetails {
  taskId: string;
  leaseToken: string;
  status?: string;
  result?: unknown;
  error?: string;
  retryable?: boolean;
  progress?: number;
  progressText?: string;
}

interface Question {
  commands: string[];
  count: number;
  leaseSeconds: number;
  waitSeconds?: number;
}

interface SchedulesBody {
  task?: TaskBody;
  schedules?: { command: string; task: TaskBody }[];
}

type Reply = Problem | object | undefined;

export class MemoryServer implements Endpoint {
  readonly url = "memory:";
  readonly #tasks = new Map<string, Stored>();
  /** The request that has created each task. */
  readonly #inputs = new Map<Stored, Stored>();
  /** Queues that workers have claimed from. */
  readonly #claimed = new Set<string>();
  /** Functions of waiting requests. `look` is called after every change. */
  readonly #waiting = new Set<{ look: () => void; fail: (error: Error) => void }>();
  /** For each producer session, its highest floor and the tasks of the sequences from there on. */
  readonly #sessions = new Map<string, { floor: number; tasks: Map<number, Stored> }>();
  readonly #batches = new MemoryBatches((task) => this.#enqueue(task as Stored));
  readonly #logs = new MemoryLogs();
  readonly #warnings: MemoryWarnings;
  #grants = 0;

  constructor(warnings: MemoryWarnings) {
    this.#warnings = warnings;
  }

  async exchange({ method, path, body, headers, signal, withdrawal }: Exchange): Promise<Answer> {
    const url = new URL(path, "http://memory");
    const input = body === undefined ? {} : (parse(body, true) as { tasks?: object[]; batch?: BatchBody });
    if (method === "PUT" && /^\/v1\/codeq\/schedule(s|-owners)\//.test(url.pathname)) {
      const answer = answerOf(orRefusal(() => scheduleReply(url.pathname, input as SchedulesBody)));
      if (answer.status === 200) this.#warnings.ignored("schedules");
      return answer;
    }
    const trace = { traceParent: headers?.traceparent, traceState: headers?.tracestate };
    for (const task of input.batch?.tasks ?? input.tasks ?? [input]) Object.assign(task, trace);
    const { pathname } = url;
    if (pathname.startsWith(BATCHES) && url.searchParams.has("include")) this.#warnings.ignored("include", "the options of results");
    const reply = pathname.startsWith(BATCHES)
      ? orRefusal(() => {
          checkBatch(input);
          const [key, queues] = [headers?.["idempotency-key"] ?? "", url.searchParams.getAll("command")];
          return this.#batches.answer(method, pathname.slice(BATCHES.length), input as BatchBody, key, queues);
        })
      : await this.#route(`${method} ${pathname.replace("/v1/codeq/tasks", "")}`, input, url, withdrawal ?? signal);
    const answer = answerOf(reply);
    if (answer.status < 300) this.#warnings.check(input);
    return answer;
  }

  close(): void {
    for (const { fail } of this.#waiting) fail(new Missed({ kind: "lost", why: "the client is closed" }));
  }

  list(queue?: string): TaskRecord[] {
    return [...this.#tasks.values()].filter((task) => queue === undefined || task.command === queue);
  }

  async idle(): Promise<void> {
    const isBusy = ({ state, command }: Stored): boolean => state === "LEASED" || (state === "READY" && this.#claimed.has(command));
    await this.#until(() => ![...this.#tasks.values()].some(isBusy));
  }

  async #route(route: string, input: unknown, url: URL, signal?: AbortSignal): Promise<Reply> {
    switch (route) {
      case "GET ":
        return this.#search(url.searchParams);
      case "POST ":
        return orRefusal(() => this.#create(input as Stored));
      case "POST /batch": {
        const created = (input as { tasks: Stored[] }).tasks.map((task, place) => orRefusal(() => this.#create(task, `tasks[${place}].`)));
        return { results: created.map((task) => ("code" in task ? task : { task, replayed: "isReplayed" in task })) };
      }
      case "POST /claim/batch":
        return this.#claim(input as Question, signal);
      case "POST /batch/heartbeat":
        return { results: (input as { heartbeats: Report[] }).heartbeats.map((each) => this.#extend(each)) };
      case "POST /batch/results":
        return { results: (input as { results: Report[] }).results.map((each) => this.#finish(each)) };
    }
    const [, id = "", action] = /^[A-Z]+ \/([^/]+)(?:\/(\w+))?$/.exec(route) ?? [];
    const task = this.#tasks.get(decodeURIComponent(id));
    if (id === "") return problem(404, "route_not_found", `the test mode does not have the route ${route}`);
    if (!task) return problem(404, "task_not_found", `the test mode has no task ${id}`);
    if (route === `GET /${id}`) return task;
    if (route === `GET /${id}/result`) {
      await this.#until(() => isEnded(task), Number(url.searchParams.get("waitSeconds")) * 1000, signal);
      return isEnded(task) ? { task, result: task.result } : problem(404, "result_not_found", "the task has not finished");
    }
    if (action === "cancel") return this.#cancel(task, input as { reason?: string; force?: boolean });
    if (action === "heartbeat") return this.#extend({ ...(input as Report), taskId: task.id });
    if (route === `GET /${id}/logs`) return this.#logs.of(task);
    if (["save", "children", "logs"].includes(action ?? "") && !this.#leased(task.id, (input as Report).leaseToken)) return leaseLost();
    if (action === "logs") return this.#logs.add(task, input as LogBody);
    if (action === "save") return this.#save(task, input as { state: object });
    if (action === "children") return orRefusal(() => this.#addChildren(task, input as ChildrenBody));
    if (action === "abandon") {
      // Delays are skipped, so a handler may return its task again at once. Others get their turn in between.
      await nextTurn();
      return this.#release(task, input as Report);
    }
    return problem(404, "route_not_found", `the test mode does not have the route ${route}`);
  }

  #search(query: URLSearchParams): Reply {
    const members = { ids: "id", command: "command", state: "state" } as const;
    const unknown = [...query.keys()].find((name) => !(name in members) && !["limit", "include", "consistency", "wait"].includes(name));
    if (unknown) return problem(400, "invalid_field", `the test mode does not have the filter ${unknown}`);
    const filters = Object.entries(members).filter(([name]) => query.has(name));
    return { tasks: this.list().filter((task) => filters.every(([name, member]) => query.getAll(name).includes(task[member]))).reverse() };
  }

  #addChildren(task: Stored, body: ChildrenBody): object {
    checkBatch("batch" in body ? body.batch : body);
    return this.#batches.addChildren(task, body, this.#warnings);
  }

  #create(input: Stored, prefix = ""): Stored | Problem {
    checkTask(input, prefix);
    const { command, payload, idempotencyKey: key, idempotencyMode: mode = "window", sessionKey } = input;
    if (sessionKey && mode !== "window") return this.#createInSession({ ...input, sessionKey: undefined }, sessionKey);
    if (key?.startsWith(SESSION_PREFIX)) return this.#createInSession({ ...input, idempotencyKey: undefined }, key);
    const first = key === undefined ? undefined : [...this.#tasks.values()].findLast((task) => task.command === command && task.idempotencyKey === key);
    if (first?.state === "READY" && (mode === "replace" || mode === "debounce")) this.#end(first, "CANCELLED", "REPLACED");
    if (first?.state === "LEASED" && mode === "replace") return Object.assign({ isReplayed: true, warnings: [DISCARDED] }, first);
    if (first && mode !== "debounce" && (mode === "window" || !isEnded(first))) {
      const isSame = mode !== "window" || stringify(first.payload, EXACT) === stringify(payload, EXACT);
      const hasOtherOptions = COMPARED.some((name) => !isDeepStrictEqual(input[name], this.#inputs.get(first)?.[name]));
      if (isSame && mode === "window" && hasOtherOptions) {
        this.#warnings.ignored("idempotencyKey", "that a repeated idempotencyKey has other options");
      }
      return isSame ? Object.assign({ isReplayed: true }, first) : problem(409, "idempotency_conflict", "the key has another payload");
    }
    return this.#enqueue(input);
  }

  #enqueue(input: Stored): Stored {
    const task: Stored = {
      id: `test-${this.#tasks.size + 1}`,
      command: input.command,
      payload: input.payload,
      state: "READY",
      priority: input.priority,
      attempts: 0,
      maxAttempts: (input as Partial<Stored>).maxAttempts ?? ATTEMPTS_MAX,
      idempotencyKey: input.idempotencyKey,
      idempotencyMode: input.idempotencyMode,
      batchId: input.batchId,
      dependsOn: input.dependsOn,
      labels: input.labels,
      attemptTimeoutSeconds: input.attemptTimeoutSeconds,
      traceParent: input.traceParent,
      traceState: input.traceState,
      createdAt: new Date().toISOString(),
    };
    this.#tasks.set(task.id, task);
    this.#inputs.set(task, input);
    this.#changed();
    return task;
  }

  /** `input` lacks the session key `key`. */
  #createInSession(input: Stored, key: string): Stored | Problem {
    const [, id = "", sequenceText, floorText] = key.split(":");
    const sequence = Number(sequenceText);
    const session = this.#sessions.get(id) ?? { floor: 1, tasks: new Map<number, Stored>() };
    this.#sessions.set(id, session);
    if (sequence < session.floor) return problem(409, "sequence_settled", "the producer has settled this sequence");
    session.floor = Math.max(session.floor, Number(floorText));
    for (const settled of session.tasks.keys()) if (settled < session.floor) session.tasks.delete(settled);
    const first = session.tasks.get(sequence);
    if (first) return Object.assign({ isReplayed: true }, first);
    const task = this.#create(input);
    if (!("code" in task)) session.tasks.set(sequence, task);
    return task;
  }

  async #claim({ commands, count, leaseSeconds, waitSeconds = 0 }: Question, signal?: AbortSignal): Promise<Reply> {
    for (const command of commands) this.#claimed.add(command);
    const ready = (): Stored[] => [...this.#tasks.values()].filter((task) => commands.includes(task.command) && this.#canStart(task));
    await this.#until(() => ready().length > 0, waitSeconds * 1000, signal);
    // The sort keeps the order of tasks of the same priority.
    const tasks = ready().sort((one, other) => (other.priority || 0) - (one.priority || 0)).slice(0, count);
    for (const task of tasks) {
      this.#grants += 1;
      task.state = "LEASED";
      task.attempts += 1;
      task.leaseToken = String(this.#grants);
      task.leaseMs = leaseSeconds * 1000;
    }
    return tasks.length === 0 ? undefined : { tasks };
  }

  /** A debounced task waits until the earlier task with its key has ended. */
  #canStart(task: Stored): boolean {
    if (task.state !== "READY") return false;
    const hasKey = (each: Stored): boolean => each.command === task.command && each.idempotencyKey === task.idempotencyKey;
    return task.idempotencyMode !== "debounce" || [...this.#tasks.values()].find((each) => hasKey(each) && !isEnded(each)) === task;
  }

  #extend({ taskId, leaseToken, progress, progressText }: Report): Reply {
    const task = this.#leased(taskId, leaseToken);
    if (task && progress !== undefined) Object.assign(task, { progress, progressText });
    return task ? { taskId, leaseMs: task.leaseMs, cancelRequested: task.cancelRequested } : leaseLost();
  }

  #save(task: Stored, { state }: { state: object }): Reply {
    const merged = { ...task.savedState, ...state };
    const texts = Object.entries(merged).map(([name, value]) => name + stringify(value, EXACT)!);
    if (Buffer.byteLength(texts.join("")) > STATE_BYTES_MAX) {
      return problem(413, STATE_TOO_LARGE, `the saved state would exceed ${STATE_BYTES_MAX} bytes`);
    }
    task.savedState = merged;
    return { ok: true };
  }

  #finish(report: Report): object {
    const { taskId, status = "", result, error } = report;
    const task = this.#leased(taskId, report.leaseToken);
    if (!task) return leaseLost();
    if (status !== "COMPLETED") Object.assign(task, { errorType: report.errorType, errorStack: report.errorStack });
    if (status !== "COMPLETED" && task.cancelRequested) {
      this.#end(task, "CANCELLED", error);
      return { result: { status: "cancelled" } };
    }
    if (report.retryable) {
      if (task.attempts >= task.maxAttempts) {
        this.#end(task, "DEAD", error);
        return { result: { status: "dlq" } };
      }
      task.state = "READY";
      task.lastError = error;
      this.#changed();
      return { result: { status: "requeued", delayMs: 0 } };
    }
    this.#end(task, status === "COMPLETED" ? "COMPLETED" : "FAILED", error, result);
    return { result: task.result };
  }

  #release(task: Stored, { leaseToken }: Report): Reply {
    if (!this.#leased(task.id, leaseToken)) return leaseLost();
    if (task.cancelRequested) this.#end(task, "CANCELLED", "");
    else {
      task.state = "READY";
      task.attempts -= 1;
      this.#changed();
    }
    return { status: task.state === "READY" ? "requeued" : "cancelled" };
  }

  #cancel(task: Stored, { reason = "cancelled", force }: { reason?: string; force?: boolean }): Reply {
    if (isEnded(task)) return problem(409, "already_finished", "the task has finished");
    if (task.state === "LEASED" && !force) task.cancelRequested = true;
    else this.#end(task, "CANCELLED", reason);
    return task;
  }

  #leased(id: string, token: string): Stored | undefined {
    const task = this.#tasks.get(id);
    return task?.state === "LEASED" && task.leaseToken === token ? task : undefined;
  }

  #end(task: Stored, state: TaskRecord["state"], error?: string, result?: unknown): void {
    const status = state === "COMPLETED" ? "COMPLETED" : "FAILED";
    task.state = state;
    task.error = error;
    task.finishedAt = new Date().toISOString();
    task.result = { taskId: task.id, status, result, error, attempt: task.attempts };
    if (state === "COMPLETED") task.savedState = undefined;
    this.#batches.advance();
    this.#changed();
  }

  #changed(): void {
    for (const { look } of this.#waiting) look();
  }

  /** Waits until `condition` is true, at most `longestMs`. Rejects if `signal` is aborted. */
  #until(condition: () => boolean, longestMs?: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const end = (): void => {
        clearTimeout(timer);
        this.#waiting.delete(request);
        signal?.removeEventListener("abort", abort);
      };
      const fail = (error: Error): void => {
        end();
        reject(error);
      };
      const abort = (): void => {
        fail(signal?.reason as Error);
      };
      const look = (): void => {
        if (!condition()) return;
        end();
        resolve();
      };
      const timer = longestMs === undefined ? undefined : setTimeout(() => { end(); resolve(); }, longestMs);
      const request = { look, fail };
      this.#waiting.add(request);
      signal?.addEventListener("abort", abort);
      if (signal?.aborted) abort();
      else look();
    });
  }
}

/** Returns the answer to a request that sets or declares schedules, which never run. */
function scheduleReply(path: string, input: SchedulesBody): object {
  const [route, first = "", name] = path.split("/").slice(3).map(decodeURIComponent);
  for (const [place, { command, task }] of (input.schedules ?? []).entries()) checkTask({ ...task, command }, `schedules[${place}].task.`);
  if (route === "schedule-owners") return { owner: first, inEffect: true, renewAfterSeconds: 30 };
  checkTask({ ...input.task, command: first }, "task.");
  const now = new Date().toISOString();
  const state = { paused: false, runs: 0, nextRuns: [], createdAt: now, updatedAt: now };
  return { command: first, name, timeZone: "UTC", ...input, ...state };
}

function problem(status: number, code: string, detail: string): Problem {
  return { status, code, detail, definite: true };
}

function answerOf(reply: Reply): Answer {
  const status = reply === undefined ? 204 : "code" in reply ? (reply.status ?? 500) : 200;
  const isReplayed = reply !== undefined && "isReplayed" in reply;
  return { status, isReplayed, body: Buffer.from(stringify(reply, EXACT) ?? "") };
}

function orRefusal(answer: () => object): Problem | object {
  try {
    return answer();
  } catch (error) {
    if (error instanceof CodeqError) return error.toProblem();
    throw error;
  }
}

function leaseLost(): Problem {
  return problem(409, "lease_lost", "the lease has ended");
}

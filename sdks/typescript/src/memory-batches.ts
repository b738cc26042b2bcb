/** The batches of the test mode: dependencies, children, results and callbacks. */
import type { Batch, BatchMember, BatchState, IfFailed, Relations } from "./api/batches.js";
import { CodeqError } from "./errors.js";
import type { MemoryWarnings } from "./memory-warnings.js";
import { type Dependency, isEnded, type TaskRecord } from "./task.js";

type When = Batch["called"][number]["when"];
type Running = TaskRecord & { result?: { result?: unknown } };

/** The members of the requests. Their tasks have further ones, which only the queue reads. */
export interface BatchBody extends Pick<Batch, "name" | "labels"> {
  tasks: Relations[];
  callbacks?: Partial<Record<When, object>>;
  open?: boolean;
  seal?: boolean;
}

export type ChildrenBody = { key: string } & ({ tasks: Relations[] } | { batch: BatchBody });

/** A task of a batch, or a child batch. */
interface Member {
  given: Relations & { command?: string };
  dependencies: { on: Member; ifFailed: IfFailed }[];
  /** Whether it has `dependsOnAll`, or depends on a task that is final. */
  isFinal: boolean;
  isCancelled?: boolean;
  /** The number of the task that has added it. */
  parent?: number | undefined;
  task?: Running;
  child?: Kept;
}

interface Kept extends Pick<Batch, "batchId" | "name" | "labels" | "parentId" | "sealed" | "called" | "createdAt"> {
  callbacks: Partial<Record<When, object>>;
  members: Member[];
}

/** Its methods throw a `CodeqError` where the server refuses. */
export class MemoryBatches {
  readonly #batches = new Map<string, Kept>();
  /** The batch of each request that has had its effect, by its route or task and its key. */
  readonly #done = new Map<string, Kept>();
  readonly #enqueue: (task: object) => Running;

  /** `enqueue` puts a task into its queue. */
  constructor(enqueue: (task: object) => Running) {
    this.#enqueue = enqueue;
  }

  /** Answers a request for a path below `batches`. Unless `queues` is empty, it selects the results. */
  answer(method: string, path: string, body: BatchBody, key: string, queues: readonly string[]): object {
    if (method === "POST" && path === "") return this.#once(` ${key}`, () => this.#create(body));
    const [, id, action = ""] = path.split("/");
    const batch = this.#batches.get(id ?? "");
    if (id !== undefined && !batch) throw refusal(404, "batch_not_found", `the test mode has no batch ${id}`);
    if (batch && method === "POST" && action === "tasks") return this.#once(`${path} ${key}`, () => addOrSeal(batch, body));
    if (batch && method === "GET") {
      if (action === "") return view(batch);
      if (action === "tasks") return { tasks: batch.members.map((member, number) => listed(batch, member, number)) };
      if (action === "results") return { results: results(batch, queues) };
    }
    throw refusal(404, "route_not_found", `the test mode does not have the route ${method} /batches${path}`);
  }

  /** Adds the tasks or the child batch of a running task. */
  addChildren(task: TaskRecord, body: ChildrenBody, warnings: MemoryWarnings): Batch {
    const batch = this.#batches.get(task.batchId ?? "");
    if (!batch) throw refusal(409, "not_in_batch", "the task belongs to no batch");
    if (batch.called.some(({ taskId }) => taskId === task.id)) throw refusal(409, "batch_sealed", "a callback task cannot add to its batch");
    return this.#once(`${task.id} ${body.key}`, () => {
      if ((task.attempts ?? 0) > 1 || ("tasks" in body ? body : body.batch).tasks.some(({ key }) => key !== undefined)) {
        warnings.ignored("key", "the keys and contents of single children, and recognises only equal calls");
      }
      const parent = batch.members.findIndex((member) => member.task === task);
      if ("tasks" in body) return add(batch, body.tasks, parent);
      const child = this.#create(body.batch, batch.batchId);
      batch.members.push({ given: {}, dependencies: [], isFinal: false, child, parent });
      return child;
    });
  }

  /** Starts or cancels the tasks whose dependencies have ended, and starts the callbacks that are due. */
  advance(): void {
    // A parent sees the state of its children, which are younger.
    for (const batch of [...this.#batches.values()].reverse()) {
      const waiting = batch.members.filter((member) => stateOf(member) === "WAITING");
      for (const member of waiting.sort((one, other) => Number(one.isFinal) - Number(other.isFinal))) this.#advance(batch, member);
      const state = batchState(batch);
      const died = batch.members.some((member) => ["FAILED", "DEAD"].includes(stateOf(member)));
      const due = { died, succeeded: state === "SUCCEEDED", ended: state === "SUCCEEDED" || state === "FAILED" };
      for (const [when, task] of Object.entries(batch.callbacks) as [When, object][]) {
        if (!due[when] || batch.called.some((called) => called.when === when)) continue;
        batch.called.push({ when, taskId: this.#enqueue({ ...task, batchId: batch.batchId }).id });
      }
    }
  }

  #advance(batch: Kept, member: Member): void {
    const { given, dependencies } = member;
    const conditions = dependencies.map(({ on, ifFailed }) => ({ state: stateOf(on), ifFailed }));
    if (given.dependsOnAll) {
      const state = batch.sealed ? jointState(batch.members.filter(({ isFinal }) => !isFinal)) : "ACTIVE";
      conditions.push({ state, ifFailed: given.ifFailed ?? "wait" });
    }
    if (conditions.some(({ state, ifFailed }) => isUnsuccessful(state) && ifFailed === "cancel")) {
      member.isCancelled = true;
    } else if (conditions.every(({ state, ifFailed }) => state === "COMPLETED" || (isUnsuccessful(state) && ifFailed === "run"))) {
      member.task = this.#enqueue({ ...given, batchId: batch.batchId, dependsOn: dependencies.map(({ on }) => dependencyOf(on)) });
    }
  }

  #once(key: string, change: () => Kept): Batch {
    const batch = this.#done.get(key) ?? change();
    this.#done.set(key, batch);
    this.advance();
    return view(batch);
  }

  #create({ name, labels, tasks, callbacks = {}, open }: BatchBody, parentId?: string): Kept {
    const batchId = `test-batch-${this.#batches.size + 1}`;
    const createdAt = new Date().toISOString();
    const batch = add({ batchId, name, labels, parentId, sealed: !open, called: [], createdAt, callbacks, members: [] }, tasks);
    this.#batches.set(batchId, batch);
    return batch;
  }
}

function addOrSeal(batch: Kept, { tasks, seal = false }: BatchBody): Kept {
  if (batch.sealed && tasks.length > 0) throw refusal(409, "batch_sealed", "the batch is sealed");
  add(batch, tasks);
  batch.sealed ||= seal;
  return batch;
}

/** Adds all tasks or none. */
function add(batch: Kept, tasks: readonly Relations[], parent?: number): Kept {
  const names = new Map(batch.members.map((member) => [member.given.name, member]));
  const added = tasks.map((given) => {
    const dependencies = (given.dependsOn ?? []).map((item) => {
      const { name, ifFailed = given.ifFailed ?? "wait" } = typeof item === "string" ? { name: item } : item;
      const on = names.get(name);
      if (!on) throw refusal(400, "invalid_dependency", `no earlier task has the name ${name}`);
      return { on, ifFailed };
    });
    if (given.name !== undefined && names.has(given.name)) throw refusal(400, "invalid_dependency", `two tasks have the name ${given.name}`);
    const member = { given, dependencies, parent, isFinal: given.dependsOnAll === true || dependencies.some(({ on }) => on.isFinal) };
    names.set(given.name, member);
    return member;
  });
  batch.members = batch.members.concat(added);
  return batch;
}

function stateOf({ task, child, isCancelled }: Member): BatchMember["state"] {
  if (child) return jointState(child.members);
  if (!task) return isCancelled ? "CANCELLED" : "WAITING";
  return isEnded(task) ? (task.state as BatchMember["state"]) : "ACTIVE";
}

function jointState(members: readonly Member[]): "ACTIVE" | "COMPLETED" | "FAILED" {
  const states = members.map(stateOf);
  if (states.includes("ACTIVE")) return "ACTIVE";
  return states.every((state) => state === "COMPLETED") ? "COMPLETED" : "FAILED";
}

function batchState({ sealed, members }: Kept): BatchState {
  return sealed ? ({ ACTIVE: "RUNNING", COMPLETED: "SUCCEEDED", FAILED: "FAILED" } as const)[jointState(members)] : "OPEN";
}

function isUnsuccessful(state: string): state is "FAILED" | "DEAD" | "CANCELLED" {
  return ["FAILED", "DEAD", "CANCELLED"].includes(state);
}

function dependencyOf(member: Member): Dependency {
  const state = stateOf(member);
  const { given, task } = member;
  const ending = isUnsuccessful(state) ? { state, error: task?.error } : { result: task?.result?.result };
  return { name: given.name!, taskId: task?.id ?? "", ...ending };
}

function view(batch: Kept): Batch {
  const { batchId, name, labels, parentId, sealed, called, createdAt } = batch;
  const counts = { waiting: 0, active: 0, completed: 0, failed: 0, dead: 0, cancelled: 0 };
  for (const member of batch.members) counts[stateOf(member).toLowerCase() as keyof typeof counts] += 1;
  const updatedAt = new Date().toISOString();
  return { batchId, state: batchState(batch), name, labels, parentId, counts, sealed, cancelled: false, called, createdAt, updatedAt };
}

function summary(member: Member, number: number): BatchMember {
  const { given: { name, command }, parent, task, child } = member;
  return { number, name, command, parent, state: stateOf(member), taskId: task?.id, childBatchId: child?.batchId, error: task?.error };
}

function listed({ members }: Kept, member: Member, number: number): BatchMember {
  const numbers = member.dependencies.map(({ on }) => members.indexOf(on));
  return { ...summary(member, number), dependsOn: numbers.length > 0 ? numbers : undefined, dependsOnAll: member.given.dependsOnAll };
}

function results({ members }: Kept, queues: readonly string[]): object[] {
  return members.flatMap((member, number) => {
    const isOfQueue = queues.length === 0 || queues.includes(member.given.command ?? "");
    const isListed = isOfQueue && !member.isFinal && !["WAITING", "ACTIVE"].includes(stateOf(member));
    return isListed ? [{ ...summary(member, number), result: member.task?.result?.result }] : [];
  });
}

function refusal(status: number, code: string, text: string): CodeqError {
  return new CodeqError(code, text, { status });
}

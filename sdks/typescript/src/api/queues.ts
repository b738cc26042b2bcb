/** Queues: their counts, pauses and policies, and the workers that serve them. */
import { seconds } from "../checks.js";
import { CodeqError } from "../errors.js";
import type { Backoff } from "../task.js";
import { filterBody, type TaskFilter, undefinedAsNull } from "./filter.js";
import type { Operation, OperationOptions } from "./operations.js";
import { pathOf, type Routes } from "./routes.js";

export interface QueueStats {
  /** The name of the queue. */
  command: string;
  ready: number;
  delayed: number;
  /** Delayed tasks that wait for a retry. */
  retrying: number;
  inProgress: number;
  /** Dead letters. */
  dlq: number;
  /** Workers that hold tasks. */
  consumers: number;
  readyByPriority: number[];
  oldestReadyAgeMs?: number;
  nextDueAt?: string;
  inPerSecond?: number;
  outPerSecond?: number;
  enqueuedTotal: number;
  claimedTotal: number;
  completedTotal: number;
  failedTotal: number;
  deadTotal: number;
  cancelledTotal: number;
  /** Leases that have expired. */
  expiredTotal: number;
  paused: boolean;
  pauseReason?: string;
  pausedBy?: string;
  pausedUntil?: string;
  spread?: boolean;
}

/** The policy of a queue, with the names and units of the server. An absent member leaves the decision to its settings. */
export interface QueuePolicy {
  maxAttempts?: number;
  backoff?: { policy?: Backoff["policy"]; baseSeconds?: number; maxSeconds?: number };
  lease?: { defaultSeconds?: number; minSeconds?: number; maxSeconds?: number };
  maxRunSeconds?: number;
  maxConsumers?: number;
  /** Whether to spread the queue over all shards. A limit, except for the size of payloads, returns it to one shard. */
  spread?: boolean;
  limits?: {
    maxInFlight?: number;
    maxInFlightPerKey?: number;
    claimsPerMinute?: number;
    /** Instead of `claimsPerMinute`, for slow rates: one start in this time on average. */
    claimIntervalSeconds?: number;
    claimBurst?: number;
    claimsPerMinutePerKey?: number;
    claimIntervalSecondsPerKey?: number;
    claimBurstPerKey?: number;
    maxPending?: number;
    maxPendingPerKey?: number;
    maxPayloadBytes?: number;
  };
  priorityTiers?: number[];
  fairnessWeights?: Record<string, number>;
  idempotencyWindowSeconds?: number;
  retentionSeconds?: number;
  retention?: { completedSeconds?: number; failedSeconds?: number; deadLetteredSeconds?: number };
  deadLetterTopicRef?: string;
}

/** The members of a policy to change. `null` removes one. */
export type PolicyChanges<Part = QueuePolicy> = Part extends readonly unknown[]
  ? Part
  : Part extends object
    ? { [Name in keyof Part]?: PolicyChanges<Part[Name]> | null }
    : Part;

export interface WorkerInfo {
  workerId: string;
  /** The `User-Agent` of its last claim. */
  agent?: string;
  /** The queues from which it claims. */
  commands: string[];
  /** Numbers of tasks that it holds, and of its claims that wait. */
  tasks: number;
  waiting: number;
  nodes: string[];
  /** The processes that have named themselves in their claims. */
  instances?: WorkerInstance[];
  lastClaimAt?: string;
  lastExtendAt?: string;
}

/** A process of a worker. */
export interface WorkerInstance {
  /** By default `HOST:PID`. */
  instance: string;
  agent?: string;
  commands: string[];
  waiting: number;
  lastClaimAt: string;
  host?: string;
  slots?: number;
  /** The number of tasks that it holds. */
  tasks?: number;
  nodes?: string[];
  lastSeenAt?: string;
  draining?: boolean;
  /** Whether its SDK follows `drainWorker`. */
  canDrain?: boolean;
}

export class Queues {
  readonly #routes: Routes;

  /** @internal */
  constructor(routes: Routes) {
    this.#routes = routes;
  }

  get(queue: string): Promise<QueueStats> {
    return this.#routes.get(pathOf("queues", queue));
  }

  list(filter: { prefix?: string; search?: string; nonEmpty?: boolean; paused?: boolean } = {}): AsyncGenerator<QueueStats, void> {
    return this.#routes.pages(pathOf("queues"), "queues", filter);
  }

  /** Yields the workers that hold tasks or have sent a request within the last hour. */
  workers(queue?: string): AsyncGenerator<WorkerInfo, void> {
    return this.#routes.pages(pathOf("workers"), "workers", { command: queue });
  }

  /** Tells the process `instance` to claim no more tasks, and to end when its running tasks have. */
  drainWorker(instance: string): Promise<WorkerInstance> {
    return this.#routes.set("POST", pathOf("workers", instance, "drain"), {});
  }

  /** Lets claims skip the queue, for `durationMs` or until `resume`. */
  async pause(queue: string, { durationMs, ...options }: { durationMs?: number; reason?: string } = {}): Promise<QueueStats> {
    const durationSeconds = seconds("durationMs", durationMs, 1);
    return this.#routes.set("POST", pathOf("queues", queue, "pause"), { ...options, durationSeconds });
  }

  resume(queue: string): Promise<QueueStats> {
    return this.#routes.set("POST", pathOf("queues", queue, "resume"));
  }

  /** Deletes the ready and delayed tasks of the queue, or those of them that `filter` selects. */
  async purge(
    queue: string,
    options: OperationOptions & { states?: readonly ("READY" | "DELAYED")[]; filter?: Omit<TaskFilter, "queue" | "state"> } = {},
  ): Promise<Operation> {
    const conditions = undefinedAsNull({
      ...("states" in options && { states: options.states }),
      ...("filter" in options && { filter: options.filter && filterBody(options.filter) }),
    });
    return this.#routes.act(pathOf("queues", queue, "purge"), { ...options, ...conditions, confirm: queue });
  }

  /** Deletes the queue with its policy and counts. Fails with `queue_not_empty` while it has live tasks, dead letters or schedules. */
  delete(queue: string): Promise<void> {
    return this.#routes.set("DELETE", pathOf("queues", queue));
  }

  /** Returns the policy, or `undefined` if the queue has none. */
  async policy(queue: string): Promise<QueuePolicy | undefined> {
    try {
      return (await this.#routes.get<{ policy: QueuePolicy }>(policyPath(queue))).policy;
    } catch (error) {
      if (error instanceof CodeqError && error.code === "topic_not_found") return undefined;
      throw error;
    }
  }

  /** Changes only the members that `changes` names, and returns the policy. */
  async updatePolicy(queue: string, changes: PolicyChanges): Promise<QueuePolicy> {
    return (await this.#routes.set<{ policy: QueuePolicy }>("PATCH", policyPath(queue), changes)).policy;
  }

  /** Replaces the whole policy. */
  async setPolicy(queue: string, policy: QueuePolicy): Promise<QueuePolicy> {
    return (await this.#routes.set<{ policy: QueuePolicy }>("PUT", policyPath(queue), policy)).policy;
  }

  deletePolicy(queue: string): Promise<void> {
    return this.#routes.set("DELETE", `${policyPath(queue)}?deletionPolicy=Delete`);
  }
}

function policyPath(queue: string): string {
  return pathOf("admin", "topics", queue);
}

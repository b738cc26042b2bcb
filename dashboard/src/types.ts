/**
 * Answers of the server, with the fields that the pages use. The names are those of the schemas in `/openapi.json`; a test compares them.
 * Times are RFC 3339 texts unless the comment says otherwise.
 */

export type State = "DELAYED" | "READY" | "LEASED" | "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";

export interface Task {
  id: string;
  command: string;
  tenantId: string;
  state: State;
  priority?: number;
  attempts?: number;
  maxAttempts: number;
  createdAt: string;
  updatedAt: string;
  finishedAt?: string;
  runAt?: string;
  leaseUntil?: string;
  workerId?: string;
  lastError?: string;
  error?: string;
  idempotencyKey?: string;
  cancelRequested?: boolean;
  labels?: Record<string, string>;
  orderingKey?: string;
  fairnessKey?: string;
  /** From 0 to 100, as the last worker has reported it. */
  progress?: number;
  progressText?: string;
  expiresAt?: string;
  attemptTimeoutSeconds?: number;
  retry?: { policy?: string; baseSeconds?: number; maxSeconds?: number };
  batchId?: string;
  /** Name of the schedule that created the task. */
  scheduleId?: string;
  /** The time of its run. Absent: a client requested the run. */
  scheduledFor?: string;
  /** W3C trace context: version, trace, span and flags, separated by `-`. */
  traceParent?: string;
  payloadBytes?: number;
  /** The beginning of the payload, in lists that ask for it. */
  payloadPreview?: string;
  webhook?: string;
}

export interface TaskPage {
  tasks: Task[];
  nextCursor?: string;
  /** The search stopped after its time limit; the cursor continues it. */
  partial?: boolean;
}

/** A time in UTC, and in the time zone of the schedule. */
export interface Run {
  at: string;
  /** With the offset, such as `2026-01-31T02:30:00+01:00`. */
  local?: string;
}

export interface Schedule {
  name: string;
  command: string;
  cron?: string;
  intervalSeconds?: number;
  timeZone: string;
  missed: "once" | "all" | "skip";
  paused: boolean;
  /** What its tasks have in common. */
  task: Partial<Pick<Task, "priority" | "maxAttempts">> & Record<string, unknown>;
  nextRuns: Run[];
  runs: number;
  lastRun?: Run & { taskId: string };
  /** Why its queue refuses its task. */
  blocked?: { code: string; detail: string };
  /** The first and the last run that were left out. */
  lastSkipped?: { from: string; to: string };
  createdAt: string;
  updatedAt: string;
}

export interface SchedulePage {
  schedules: Schedule[];
  nextCursor?: string;
}

export interface HistoryEntry {
  type: string;
  at?: string;
  position?: string;
  actor?: { kind: "producer" | "worker" | "admin" | "system"; workerId?: string };
  from?: State;
  to?: State;
  attempt?: number;
  reason?: string;
  delayMs?: number;
  leaseMs?: number;
  /** Consecutive entries of this type, or entries that `truncated` replaces. */
  count?: number;
}

export interface History {
  entries: HistoryEntry[];
  nextCursor?: string;
}

/** Points of the last minutes, oldest first. Shorter where the node has no data. */
export interface QueueSeries {
  /** Time of the last point, in milliseconds since 1970. */
  end: number;
  intervalMs: number;
  ready: number[];
  created: number[];
  claimed: number[];
  completed: number[];
  /** Tasks that ended without a retry. */
  failed: number[];
  dead: number[];
}

export interface Queue {
  command: string;
  tenantId: string;
  ready: number;
  delayed: number;
  retrying?: number;
  inProgress: number;
  dlq: number;
  readyByPriority: number[];
  oldestReadyAgeMs?: number;
  nextDueAt?: string;
  consumers: number;
  waiters: number;
  enqueuedTotal: number;
  claimedTotal?: number;
  completedTotal: number;
  failedTotal: number;
  deadTotal: number;
  cancelledTotal?: number;
  expiredTotal?: number;
  inPerSecond?: number;
  outPerSecond?: number;
  paused: boolean;
  pausedBy?: string;
  pausedUntil?: string;
  pauseReason?: string;
  shard?: number;
  series?: QueueSeries;
  /** Waiting tasks by age. The last one has no bound. */
  readyAges?: { upToMs?: number; count: number }[];
}

/** The policy of a queue. Members that are absent or 0 leave the decision to the settings. */
export interface TopicPolicy {
  priorityTiers?: number[];
  maxAttempts?: number;
  deadLetterTopicRef?: string;
  maxConsumers?: number;
  limits?: { maxPending?: number; maxInFlight?: number; claimsPerMinute?: number };
}

export interface Topic {
  topicName: string;
  policy: TopicPolicy;
  version: number;
}

export interface TopicPage {
  topics: Topic[];
  nextCursor?: string;
}

export interface QueuePage {
  queues: Queue[];
  nextCursor?: string;
  partial?: boolean;
}

export interface DeadGroup {
  fingerprint: string;
  command: string;
  count: number;
  error?: string;
  firstAt: string;
  lastAt: string;
  sampleIds: string[];
}

export interface DeadGroups {
  groups: DeadGroup[];
  partial?: boolean;
}

export type OperationKind = "dlq.redrive" | "dlq.purge" | "queue.purge" | "tasks.cancel";

export interface Operation {
  operationId: string;
  kind: OperationKind;
  state: "RUNNING" | "STOPPED" | "SUCCEEDED" | "FAILED";
  dryRun: boolean;
  processed: number;
  changed: number;
  skipped: number;
  estimatedTotal?: number;
  sampleIds?: string[];
  request: Record<string, unknown> | null;
  startedAt: string;
  startedBy: string;
  updatedAt: string;
  finishedAt?: string;
  error?: string;
}

export interface OperationPage {
  operations: Operation[];
  nextCursor?: string;
}

export interface Worker {
  workerId: string;
  /** `User-Agent` of the client. */
  agent?: string;
  commands: string[];
  /** Tasks that it holds now. */
  tasks: number;
  /** Claims that wait. */
  waiting: number;
  lastClaimAt?: string;
  lastExtendAt?: string;
  nodes: string[];
}

export interface Workers {
  workers: Worker[];
  nextCursor?: string;
  missing?: string[];
}

export interface Settings {
  node: string;
  settings: Setting[];
}

export interface Setting {
  section: string;
  name: string;
  value: string;
  origin: string;
  scope: string;
  meaning: string;
}

export type Permission =
  "view" | "viewPayloads" | "produce" | "operate" | "delete" | "clusterView" | "clusterOperate" | "clusterAdmin";

/** Who the server takes us for, and what it allows. */
export interface Me {
  subject: string;
  tenantId: string;
  clusterRole?: string;
  signIn: "cookie" | "header" | "none";
  node: string;
  clusterId: string;
  build: string;
  ui: "full" | "read-only";
  publicUrl: string;
  permissions: Record<Permission, { allowed: boolean; reason?: string }>;
}

export interface Alarm {
  kind: string;
  command?: string;
  member?: string;
  text: string;
  /** Milliseconds since 1970. */
  since?: number;
}

export interface Health {
  status: "healthy" | "degraded" | "unavailable" | (string & {});
  summary: string;
  /** Missing: a shard has none. */
  leader?: string;
  alarms: Alarm[];
}

type Cell = number | null;

/** Tasks of a tenant, for operators of the cluster. */
export interface TenantTasks {
  tenantId: string;
  queues: number;
  ready: number;
  delayed: number;
  leased: number;
  dead: number;
  /** Milliseconds since 1970. */
  oldestReadyAt?: number;
}

/** Counters of this node over time. `rows` follow `columns`; the first column is `at`, in milliseconds since 1970. */
export interface Overview {
  node: string;
  now: number;
  scope: "tenant" | "all";
  queues: number;
  paused: number;
  intervalMs: number;
  columns: string[];
  rows: Cell[][];
  health: Health;
  tenants?: TenantTasks[];
  next: string;
}

/** The result of a task that waits for its webhook, or has failed to reach it. */
export interface Callback {
  taskId: string;
  command: string;
  webhook: string;
  state: "PENDING" | "FAILED";
  tries: number;
  error?: string;
  endedAt: string;
}

export interface CallbackPage {
  webhooks: Callback[];
  nextCursor?: string;
}

export interface Member {
  id: string;
  name: string;
  zone: string;
  status: string;
  alive: string;
  role: string | null;
  voter: boolean;
  self: boolean;
  raftAddr: string;
  publicUrl: string | null;
  healthy: boolean;
  lastReportMs: number | null;
  lastContactMs: number | null;
  term: number;
  appliedIndex: number | null;
  lag: number | null;
  groupsLed: number[];
  build: string;
  uptimeMs: number | null;
  storage: { kind: string; paths: string[]; freeBytes: number | null; bytes: number | null; logBytes: number | null };
  /** The state in words. */
  message: string;
  rttMicros: number | null;
  clockOffsetMs: number | null;
  syncP99Micros: number | null;
}

export interface Quorum {
  voters: number;
  needed: number;
  reachable: number;
  failureTolerance: number;
  summary: string;
}

export interface Members {
  nodes: Member[];
  leader: string | null;
  term: number;
  clusterId: string;
  quorum: Quorum;
}

export interface Peer {
  name: string;
  learner: boolean;
  match: number | null;
  lag: number | null;
  state: string;
  rttMs: number | null;
}

export interface Group {
  group: number;
  role: string;
  leader: string | null;
  ready: boolean;
  term: number;
  lastIndex: number;
  commitIndex: number;
  appliedIndex: number;
  peers: Peer[];
}

export interface Status {
  name: string;
  mode: string;
  durability: string;
  build: string;
  stage: string;
  hasLeader: boolean;
  partOfQuorum: boolean;
  lastContactMs: number | null;
  groups: Group[];
  quorum: Quorum;
}

export interface Election {
  number: number;
  group: number;
  term: number;
  wonAt: string;
  leader: string;
  previous: string | null;
  cause: "timeout" | "retry" | "transfer" | "bootstrap";
  sentence: string;
  needed: number;
  votes: { node: string; granted: boolean; reason: string }[];
  attempts: number;
  detectMs: number | null;
  electMs: number | null;
  readyMs: number | null;
  outageMs: number | null;
  basis: "traffic" | "contact";
}

/** An event of the cluster. Further fields depend on its name. */
export interface ClusterEvent {
  event: string;
  ts: string;
  hlc: string;
  msg: string;
  node: string;
  level: string;
  role?: string;
  group?: number;
  term?: number;
  [field: string]: unknown;
}

export interface Told {
  /** Absent: no candidate has won. */
  election?: Election | null;
  group: number;
  term: number;
  events: ClusterEvent[];
}

export interface Timeline {
  elections: Told[];
  missing: string[];
}

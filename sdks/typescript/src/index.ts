/** Producers and workers for codeq. */
export type { Artifact, Artifacts } from "./api/artifacts.js";
export type {
  Batch,
  Batches,
  BatchFilter,
  BatchMember,
  BatchOptions,
  BatchResult,
  BatchResultOptions,
  BatchState,
  BatchTask,
  BatchTasks,
  CallbackTask,
  IfFailed,
} from "./api/batches.js";
export type { BulkRedriveOptions, DeadFilter, DeadGroup, DeadLetters, RedriveOptions } from "./api/dead-letters.js";
export type { EventOptions, HistoryEntry, StreamEvent } from "./api/events.js";
export type { TaskFilter } from "./api/filter.js";
export type { AttemptLog, TaskLogs } from "./api/logs.js";
export type { Operation, OperationOptions, Operations } from "./api/operations.js";
export type { PolicyChanges, QueuePolicy, Queues, QueueStats, WorkerInfo, WorkerInstance } from "./api/queues.js";
export type { Quota, Quotas, QuotaUsage, TenantLimits } from "./api/quotas.js";
export type { ListOptions } from "./api/list-options.js";
export type { Declaration, DeclaredSchedule, Schedule, ScheduleOptions, Schedules } from "./api/schedules.js";
export { type Delivery, type DeliveryFilter, type VerifyOptions, verifyWebhook, type WebhookBody, type Webhooks } from "./api/webhooks.js";
export { Codeq, type CodeqOptions } from "./client.js";
export type { NewTask } from "./creation.js";
export {
  CodeqError,
  CreateManyError,
  type ErrorDetails,
  InterruptedError,
  type Interruption,
  PermanentError,
  ReleaseError,
  RetryError,
  TaskError,
} from "./errors.js";
export type {
  ChildBatchOptions,
  ChildOptions,
  Handler,
  Handlers,
  Job,
  NewArtifact,
  PayloadFor,
  PayloadOf,
  ResultOf,
  Saved,
} from "./handlers.js";
export type { Tls } from "./http/sockets.js";
export { isolated, type IsolationOptions } from "./isolation/isolated.js";
export type { Middleware } from "./middleware.js";
export { requireResult } from "./missing-results.js";
export type {
  Backoff,
  CancelOptions,
  CreateOptions,
  Dependency,
  ResultOptions,
  RoomLimit,
  State,
  Task,
  TaskChanges,
  Trace,
  WaitingTask,
  WhenFull,
} from "./task.js";
export type { Token } from "./token.js";
export type { Warning } from "./warnings.js";
export type { CompletedEvent, WorkerEvent } from "./worker/events.js";
export { type Item, many, type ManyOptions } from "./worker/many.js";
export type { WorkerOptions } from "./worker/options.js";
export type { Worker, WorkerSummary } from "./worker/worker.js";

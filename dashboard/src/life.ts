/** The history of a task as periods and attempts. */
import { limitText } from "./format";
import type { State } from "./names";
import { plain } from "./text";
import type { HistoryEntry, Waiting } from "./types";

/** Time that a task spent in one state. */
export interface Period {
  state: State;
  /** Milliseconds since 1970. */
  from: number;
  /** Missing: it is in this state now. */
  to?: number;
  /** For a leased task. */
  attempt?: number;
  worker?: string;
  /** The process of the worker. The history names it only if the attempt did not complete. */
  instance?: string;
  /** The position of the claim. */
  position?: string;
  /** How the period ended, as the type of the next entry. */
  end?: string;
  reason?: string;
  errorType?: string;
  errorStack?: string;
}

export function periodsOf(entries: readonly HistoryEntry[]): Period[] {
  const periods: Period[] = [];
  for (const entry of entries) {
    if (entry.at === undefined || entry.to === undefined) continue;
    const at = Date.parse(entry.at);
    const last = periods.at(-1);
    // An extended lease, or an edit, changes no state.
    if (last?.state === entry.to && last.to === undefined && entry.type !== "claimed") continue;
    if (last !== undefined && last.to === undefined) {
      last.to = at;
      last.end = entry.type;
      if (entry.actor?.instance !== undefined) last.instance = entry.actor.instance;
      if (entry.reason !== undefined) last.reason = entry.reason;
      if (entry.errorType !== undefined) last.errorType = entry.errorType;
      if (entry.errorStack !== undefined) last.errorStack = entry.errorStack;
    }
    const worker = entry.actor?.workerId;
    periods.push({
      state: entry.to,
      from: at,
      ...(entry.to === "LEASED" && entry.attempt !== undefined ? { attempt: entry.attempt } : {}),
      ...(entry.to === "LEASED" && entry.position !== undefined ? { position: entry.position } : {}),
      ...(entry.to === "LEASED" && worker !== undefined ? { worker } : {}),
    });
  }
  return periods;
}

/** Errors that the server itself gives to tasks, in words. */
const OWN_ERRORS: Record<string, string> = {
  LEASE_EXPIRED: "the lease expired without a sign of life from the worker",
  EXPIRED: "it expired before a worker took it",
  REPLACED: "a newer task with the same idempotency key replaced it",
  BATCH_CANCELLED: "its batch was cancelled",
};

export const errorText = (error: string): string => OWN_ERRORS[error] ?? plain(error);

/** The message of an error without its type, with which many workers begin it. */
export function withoutType(message: string, type: string | undefined): string {
  if (type === undefined || type === "") return message;
  return message === type || message.startsWith(`${type}:`) ? message.slice(type.length + 1).trimStart() : message;
}

/** What a task waits for in its batch. It continues "waits". */
export function waitingText({ limit, dependsOn = [], dependsOnAll = false }: Waiting = {}): string {
  if (limit !== undefined) return `for room: ${limitText(limit)}`;
  if (dependsOnAll) return "for all other tasks of its batch";
  return dependsOn.length === 0 ? "for its start" : `for its ${dependsOn.length === 1 ? "dependency" : "dependencies"}`;
}

/** What an entry means, in words. */
export function wordsOf(entry: HistoryEntry): string {
  const words: Record<string, string> = {
    created: entry.to === "DELAYED" ? "Created with a delay" : "Created",
    ready: "Became ready",
    claimed: "Claimed",
    extended: entry.count !== undefined && entry.count > 1 ? `Lease extended ${entry.count} times` : "Lease extended",
    released: "Returned by the worker",
    retry: "Attempt failed",
    expired: "Lease expired",
    completed: "Completed",
    failed: "Failed",
    dead: "Became a dead letter",
    cancel_requested: "Cancellation requested",
    cancelled: "Cancelled",
    redriven: "Redriven",
    edited: "Edited",
    deleted: "Deleted",
    result_refused: "Late result refused",
    webhook_delivered: "Result sent to the webhook",
    webhook_failed: "Webhook not reached",
    truncated: `${entry.count ?? 0} entries are not kept`,
  };
  return words[entry.type] ?? entry.type;
}

/** Continues `wordsOf` with the cause of an entry, with a space in front. */
export function actorText({ actor }: HistoryEntry): string {
  if (actor?.instance !== undefined) return ` on ${actor.instance}`;
  if (actor?.workerId !== undefined) return ` by worker ${actor.workerId}`;
  return actor === undefined || actor.kind === "system" ? "" : ` by ${actor.kind}`;
}

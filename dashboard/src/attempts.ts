/** The attempts of a task, each with its process, error and log. */
import type { Period } from "./life";
import type { AttemptLog, Task } from "./types";

export interface Attempt extends Omit<Period, "state"> {
  log?: AttemptLog;
  /** False: only its log is left, because the history has dropped its entries. */
  isInHistory: boolean;
}

/** Joins the history of a task with its logs. The latest attempt comes first. */
export function attemptsOf(task: Task, periods: readonly Period[], logs: readonly AttemptLog[]): Attempt[] {
  const leased = periods.filter((period) => period.state === "LEASED");
  const failure = periodOfError(task, periods);
  const known = leased.map((period): Attempt => {
    const log = logs.find((one) => one.position === period.position);
    const instance = period.instance ?? (period.end === undefined ? task.instance : undefined) ?? log?.instance;
    // The task has more of its message and stack trace than the history.
    const error = { reason: task.error ?? task.lastError, errorType: task.errorType, errorStack: task.errorStack };
    return { ...period, ...(period === failure ? error : {}), instance, log, isInHistory: true };
  });
  const dropped = logs
    .filter((log) => !leased.some((period) => period.position === log.position))
    .map((log): Attempt => {
      const { attempt, instance, position } = log;
      return { attempt, instance, position, from: Date.parse(log.startedAt), log, isInHistory: false };
    });
  return [...known, ...dropped].sort((one, other) => one.from - other.from).reverse();
}

/** The attempt from which the task has its `error` or `lastError`, if one caused it. */
export function periodOfError(task: Task, periods: readonly Period[]): Period | undefined {
  const last = periods.findLast((period) => period.state === "LEASED" && period.end !== undefined);
  if (task.error === undefined) return task.lastError !== undefined && last?.end === "retry" ? last : undefined;
  const hasFailed = task.state === "FAILED" || task.state === "DEAD";
  return hasFailed && last === periods.at(-2) ? last : undefined;
}

/** The processes of workers. Several of them can share the token, and with it the id, of one worker. */
import type { Worker, WorkerInstance } from "./types";

/** Without `instance`: a client that names no process. */
export interface Process extends Partial<WorkerInstance> {
  workerId: string;
  commands: string[];
  tasks: number;
  waiting: number;
}

export type Activity = "busy" | "idle" | "draining" | "drained" | "silent";

/** A process without a task or a waiting claim counts as silent after this time. It has probably exited. */
const SILENT_MS = 60_000;

export function processesOf(workers: readonly Worker[]): Process[] {
  return workers.flatMap(({ instances = [], lastClaimAt, lastExtendAt, ...worker }): Process[] => {
    const named = instances.map((instance) => ({ ...instance, workerId: worker.workerId }));
    const tasks = Math.max(0, worker.tasks - named.reduce((sum, process) => sum + process.tasks, 0));
    const waiting = Math.max(0, worker.waiting - named.reduce((sum, process) => sum + process.waiting, 0));
    if (named.length > 0 && tasks === 0 && waiting === 0) return named;
    const lastSeenAt = [lastClaimAt, lastExtendAt]
      .filter((time) => time !== undefined)
      .sort()
      .at(-1);
    return [...named, { ...worker, agent: named.length === 0 ? worker.agent : undefined, tasks, waiting, lastSeenAt }];
  });
}

/** `now` is the server's time. */
export function activityOf(process: Process, now: number): Activity {
  if (process.draining === true) return process.tasks > 0 ? "draining" : "drained";
  if (process.tasks > 0) return "busy";
  return process.waiting > 0 || now - Date.parse(process.lastSeenAt ?? "") < SILENT_MS ? "idle" : "silent";
}

export const isPresent = (process: Process, now: number): boolean =>
  !["drained", "silent"].includes(activityOf(process, now));

export const nameOf = (process: Process): string => process.instance ?? process.workerId;

/** Whether its name, its host or its worker contains `text`. */
export const isNamed = ({ instance, host, workerId }: Process, text: string): boolean =>
  [instance, host, workerId].some((name) => name?.toLowerCase().includes(text.toLowerCase()));

/** By name, with those that have probably exited at the end. */
export function inOrder(processes: readonly Process[], now: number): Process[] {
  return processes.toSorted(
    (one, other) =>
      Number(isPresent(other, now)) - Number(isPresent(one, now)) ||
      nameOf(one).localeCompare(nameOf(other), "en", { numeric: true }),
  );
}

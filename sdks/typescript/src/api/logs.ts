/** The logs of a task as the server shows them. */

/** The lines that a handler has logged in one attempt. */
export interface AttemptLog {
  attempt: number;
  text: string;
  /** The size of the middle, for which `text` has a line that says so. */
  omittedBytes: number;
  /** The process of the worker, by default `HOST:PID`. */
  instance?: string;
  startedAt?: string;
}

/** The logs of a task's latest attempts. */
export interface TaskLogs {
  /** The oldest first. An attempt without lines has no log. */
  logs: AttemptLog[];
  /** The number of older logs that the server has dropped. */
  omittedLogs: number;
}

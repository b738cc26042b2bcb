/** The events of a worker, and their lines on standard error. */
import { type CodeqError, describe } from "../errors.js";
import type { Job } from "../handlers.js";

/** An event of a running worker. */
export type WorkerEvent =
  /** An attempt failed. `next` is what happens to the task. */
  | { type: "failed"; job: Job; error: unknown; next: "retry" | "dead" | "failed" | "cancelled"; delayMs: number }
  /** The lease was lost, or no server accepted the outcome in time. Another worker repeats the task. */
  | { type: "lost"; job: Job; error: unknown }
  /** No server accepts claims. The worker continues to try. */
  | { type: "disconnected"; error: CodeqError }
  /** A server accepts claims again. */
  | { type: "connected" }
  /** The server refuses the claims of this worker, which stops. */
  | { type: "refused"; error: CodeqError };

/** The server has accepted the result of a task. Only middleware receives this event. */
export interface CompletedEvent {
  type: "completed";
  job: Job;
  /** What the handler returned. */
  result: unknown;
}

/** Writes an event to standard error. */
export function log(event: WorkerEvent): void {
  switch (event.type) {
    case "failed": {
      const { id, queue, attempt, maxAttempts } = event.job;
      const nexts = { retry: `retried after ${event.delayMs} ms`, dead: "dead", failed: "failed", cancelled: "cancelled" };
      const next = `the task is ${nexts[event.next]}`;
      console.error(`codeq: attempt ${attempt} of ${maxAttempts} of task ${id} (${queue}) failed, ${next}:`, event.error);
      break;
    }
    case "lost":
      console.error(`codeq: the outcome of task ${event.job.id} (${event.job.queue}) is lost, the task is repeated: ${describe(event.error)}`);
      break;
    case "disconnected":
      console.error(`codeq: no server accepts claims, the worker continues to try: ${event.error.message}`);
      break;
    case "connected":
      console.error("codeq: a server accepts claims again");
      break;
    case "refused":
      console.error(`codeq: the server refuses the claims of the worker, which stops: ${event.error.message}`);
  }
}

/** Calls a function of the application that receives events. Its failure does not affect the worker. */
export function notify(receive: () => unknown): void {
  const failed = (error: unknown): void => {
    console.error("codeq: the function onEvent failed:", describe(error));
  };
  try {
    const result = receive();
    if (result instanceof Promise) result.catch(failed);
  } catch (error) {
    failed(error);
  }
}

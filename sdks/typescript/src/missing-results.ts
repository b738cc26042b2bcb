/** Makes the reading of a missing result an error, so that no sum silently lacks a value. */
import type { BatchResult } from "./api/batches.js";
import { CodeqError } from "./errors.js";
import type { Dependency } from "./task.js";

interface Ended {
  name?: string;
  number?: number;
  resultOmitted?: boolean;
  noResult?: boolean;
  skipped?: boolean;
  command?: string;
}

/** Returns `ended`. If its result is missing, `result` throws. That member is not enumerable, so logs and copies work. */
export function guarded<Item extends Ended>(ended: Item): Item {
  const why = reasonOf(ended);
  if (why === undefined) return ended;
  const get = (): never => { throw missing(ended, why); };
  return Object.defineProperty(ended, "result", { get, enumerable: false, configurable: true });
}

/**
 * Returns the result of a dependency or of a row of a batch's results. Throws a `CodeqError` with the code `result_not_found` if
 * there is none: the task has failed, is dead, was cancelled or skipped, or its result is omitted.
 */
export function requireResult<Result = unknown>(ended: BatchResult<Result> | Dependency): Result {
  const { result, state = "COMPLETED", error, childBatchId } = ended;
  if (state !== "COMPLETED") throw missing(ended, `it is ${state}${error ? ` (${error})` : ""}`);
  if (result === undefined && childBatchId) throw missing(ended, "it is a child batch; list the results with the option children");
  return result as Result;
}

function missing({ name, number, command }: Ended, why: string): CodeqError {
  const what = number === undefined ? `the dependency ${JSON.stringify(name)}` : `task number ${number} of the batch`;
  return new CodeqError("result_not_found", `${what}${command ? ` (queue ${command})` : ""} has no result: ${why}`);
}

function reasonOf({ number, resultOmitted, noResult, skipped }: Ended): string | undefined {
  if (skipped) return "it was skipped";
  if (noResult) return "it is a child batch without a final task";
  if (!resultOmitted) return undefined;
  return number === undefined ? "it is not included; read it from the results of the batch" : "the server no longer keeps it";
}

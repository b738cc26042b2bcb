/**
 * Fetches the results that the server has omitted from the dependencies of a claimed task.
 *
 * The task of a dependency has its result until the retention of its queue ends. The batch keeps a copy for longer, but lists it only
 * after all earlier results. So the batch comes second. A worker's token may read both, whatever the queue of the dependency.
 */
import { type BatchResult, resultsQuery } from "../api/batches.js";
import { pathOf, Routes } from "../api/routes.js";
import type { Calls } from "../calls.js";
import { CodeqError } from "../errors.js";
import type { Job } from "../handlers.js";
import { stringify } from "../json.js";
import { type Dependency, taskPath } from "../task.js";

/** Size of the results that a worker fetches for one task, as JSON. The server's limits would allow 300 MiB. */
export const FETCHED_BYTES_MAX = 64 << 20;

type Fetched = Pick<BatchResult, "taskId" | "result">;

/**
 * Replaces the items of `dependsOn` that have `resultOmitted`. Throws if a request fails or the job is interrupted.
 * A result stays omitted if the server no longer has it, if the token may not read it, and beyond `FETCHED_BYTES_MAX`.
 */
export async function fetchOmitted(calls: Calls, job: Job, dependsOn: Dependency[]): Promise<void> {
  const wanted = dependsOn.filter(({ resultOmitted, taskId }) => resultOmitted && taskId !== "").map(({ taskId }) => taskId);
  let bytes = 0;
  try {
    for await (const { taskId, result } of resultsOf(new Routes(calls), job, wanted)) {
      if (result === undefined) continue;
      bytes += Buffer.byteLength(stringify(result, { hasBigints: true })!);
      if (bytes > FETCHED_BYTES_MAX) break;
      for (const [place, dependency] of dependsOn.entries()) {
        if (dependency.taskId === taskId) dependsOn[place] = included(dependency, result);
      }
    }
  } catch (cause) {
    if (!job.interruption) throw new Error("cannot fetch the results of the dependencies", { cause });
  }
  job.signal.throwIfAborted();
}

/** The copy lacks the getter that throws. */
function included(dependency: Dependency, result: unknown): Dependency {
  const copy = { ...dependency, result };
  delete copy.resultOmitted;
  return copy;
}

async function* resultsOf(routes: Routes, { batchId, signal }: Job, taskIds: readonly string[]): AsyncGenerator<Fetched, void> {
  const left = new Set<string | undefined>();
  for (const taskId of taskIds) {
    const found = await routes.get<{ result: { status: string; result?: unknown } }>(`${taskPath(taskId)}/result`, {}, signal).catch(absent);
    if (found?.result.status === "COMPLETED") yield { taskId, result: found.result.result };
    else left.add(taskId);
  }
  if (left.size === 0 || batchId === undefined) return;
  try {
    const query = resultsQuery({ final: true });
    for await (const ended of routes.pages<Fetched>(pathOf("batches", batchId, "results"), "results", query, { signal })) {
      if (left.delete(ended.taskId)) yield ended;
      if (left.size === 0) return;
    }
  } catch (error) {
    absent(error);
  }
}

/** Throws `error` unless it says that the server lacks the resource, or that the token may not read it. */
function absent(error: unknown): undefined {
  if (error instanceof CodeqError && (error.status === 403 || error.status === 404)) return undefined;
  throw error;
}

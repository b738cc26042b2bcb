/** A search through many tasks. The server ends a page after about 2 s, so the browser follows the cursor until it has a full page. */
import { useEffect, useState } from "preact/hooks";

import { type Problem, type Query, problemOf, read } from "./http";
import type { TaskPage } from "./types";

export interface Search {
  /** The tasks so far. `scanned` is the sum of all pages, and `partial` says that the search can continue. */
  page: TaskPage | undefined;
  isRunning: boolean;
  /** Why the search has stopped by itself. */
  problem: Problem | undefined;
  stop: () => void;
  resume: () => void;
}

interface Progress {
  first: TaskPage | undefined;
  page: TaskPage | undefined;
  isStopped: boolean;
  problem?: Problem;
}

/** Continues the list `query`, whose first response is `first`, until it has `rows` tasks, ends or is stopped. */
export function useSearch(first: TaskPage | undefined, query: Query, rows: number): Search {
  const [known, setProgress] = useState<Progress>({ first, page: first, isStopped: false });
  const { page, isStopped, problem }: Progress =
    known.first === first ? known : { first, page: first, isStopped: false };
  const isRunning = page?.partial === true && page.nextCursor !== undefined && page.tasks.length < rows && !isStopped;
  const queryText = JSON.stringify(query);

  useEffect(() => {
    if (!isRunning) return;
    const controller = new AbortController();
    const rest = { ...(JSON.parse(queryText) as Query), cursor: page.nextCursor, limit: rows - page.tasks.length };
    read<TaskPage>("v1/codeq/tasks", rest, controller.signal).then(
      ({ value }) => {
        if (!controller.signal.aborted) setProgress({ first, page: joined(page, value), isStopped: false });
      },
      (error: unknown) => {
        if (!controller.signal.aborted) setProgress({ first, page, isStopped: true, problem: problemOf(error) });
      },
    );
    return () => controller.abort();
  }, [first, page, isRunning, queryText, rows]);

  return {
    page,
    isRunning,
    problem,
    stop: () => setProgress({ first, page, isStopped: true }),
    resume: () => setProgress({ first, page, isStopped: false }),
  };
}

const joined = (before: TaskPage, next: TaskPage): TaskPage => ({
  ...next,
  tasks: [...before.tasks, ...next.tasks],
  scanned: (before.scanned ?? 0) + (next.scanned ?? 0),
});

/** The tasks that match a filter: the progress of their search, their table, and the actions on them. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { previewQuery, tenantsQuery } from "../access";
import { type Chosen, readsPayloads } from "../filters";
import { count, plural } from "../format";
import { type Problem, read } from "../http";
import { useResource } from "../resource";
import { place } from "../router";
import { type Search, useSearch } from "../search";
import type { Task, TaskPage } from "../types";
import { Button, Empty, Failed, Loading } from "../ui/basics";
import { PAGE_ROWS, Pager } from "../ui/list";
import { UNFINISHED } from "./bulk-actions";
import { SelectionBar } from "./task-selection";
import { TaskTable, hasStarted } from "./task-table";

/** Lists of these states begin with the task that ended last: it may have been created long ago. */
const BY_END = ["FAILED", "DEAD", "CANCELLED"];

const isByEnd = ({ state }: Chosen): boolean => state?.length === 1 && BY_END.includes(state[0] ?? "");

/** The server lists waiting tasks only on request. */
const ALL_STATES = [...UNFINISHED, "COMPLETED", ...BY_END];

const EVERY_MS = 4000;

interface Tasks {
  conditions: Chosen;
  page: TaskPage | undefined;
  search: Search;
  problem: Problem | undefined;
  /** `page` belongs to earlier conditions. */
  isPrevious: boolean;
  /** Tasks that would now stand above the first row. */
  newer: number;
  reload: () => void;
}

/** Loads the page of tasks that the address names, keeps its rows in place and current, and counts the newer ones. */
export function useTasks(conditions: Chosen): Tasks {
  const cursor = place.value.query.get("cursor") ?? "";
  // Rows stay where they are: once there are some, this loads again only on request. So does a long search.
  const [isSettled, setSettled] = useState(false);
  const isLong = readsPayloads(conditions);
  const list = { ...tenantsQuery(), ...conditions, order: isByEnd(conditions) ? "-finished" : "-created" };
  const query = { state: ALL_STATES, ...list, ...previewQuery() };
  const first = useResource(
    JSON.stringify([conditions, cursor]),
    async (signal) => {
      const { value } = await read<TaskPage>("v1/codeq/tasks", { ...query, cursor, limit: PAGE_ROWS }, signal);
      // A waiting task has no id by which its row could be updated.
      setSettled((value.tasks.length > 0 && value.tasks.every(hasStarted)) || value.partial === true);
      return value;
    },
    isSettled || isLong ? Infinity : EVERY_MS,
  );
  const search = useSearch(first.isPrevious ? undefined : first.value, query, PAGE_ROWS);
  const found = search.page ?? first.value;
  const ids = found?.tasks.filter(hasStarted).map((task) => task.id) ?? [];
  const [top] = found?.tasks ?? [];
  const since = isByEnd(conditions) ? { finishedAfter: top?.finishedAt } : { createdAfter: top?.createdAt };
  const changed = useResource(
    ids.join(),
    async (signal) => {
      if (ids.length === 0) return { tasks: new Map<string, Task>(), isPartial: false, newer: 0 };
      const [now, latest] = await Promise.all([
        read<TaskPage>("v1/codeq/tasks", { ...tenantsQuery(), ...previewQuery(), ids, limit: PAGE_ROWS }, signal),
        cursor === "" && !isLong
          ? read<TaskPage>("v1/codeq/tasks", { ...list, ...since, limit: PAGE_ROWS }, signal)
          : undefined,
      ]);
      const newer = latest?.value.tasks.filter((task) => !ids.includes(task.id)).length ?? 0;
      const tasks = new Map(now.value.tasks.map((task) => [task.id, task]));
      return { tasks, isPartial: now.value.partial === true, newer };
    },
    EVERY_MS,
  );
  const current = changed.isPrevious ? undefined : changed.value;
  // A task that a complete answer lacks has been deleted.
  const isComplete = current !== undefined && !current.isPartial;
  const updated = (task: Task): Task | undefined =>
    current?.tasks.get(task.id) ?? (isComplete && hasStarted(task) ? undefined : task);
  const page = found && { ...found, tasks: found.tasks.flatMap((task) => updated(task) ?? []) };
  const isEmptied = ids.length > 0 && page?.tasks.length === 0;
  const { reload, isPrevious } = first;
  useEffect(() => {
    if (isEmptied) reload();
  }, [isEmptied, changed.at, reload]);
  return { conditions, page, search, problem: first.problem, isPrevious, newer: current?.newer ?? 0, reload };
}

export function NewerTasks({ tasks: { newer, reload } }: { tasks: Tasks }): JSX.Element | null {
  if (newer === 0) return null;
  return (
    <Button kind="quiet" icon="up" onClick={reload}>
      {newer >= PAGE_ROWS ? `${PAGE_ROWS} or more newer tasks` : plural(newer, "newer task")}
    </Button>
  );
}

/** `empty` stands for the table if no task matches. */
export function TaskResults({ tasks, empty }: { tasks: Tasks; empty: JSX.Element }): JSX.Element {
  const { conditions, page, search, problem, isPrevious, reload } = tasks;
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const key = place.value.query.toString();
  useEffect(() => setSelected(new Set()), [key]);
  // Selected tasks may have left the page since.
  const started = page?.tasks.filter(hasStarted) ?? [];
  const ticked = started.filter((task) => selected.has(task.id));
  const isUnfinished = page?.partial === true && page.tasks.length < PAGE_ROWS;
  return (
    <>
      {problem !== undefined && <Failed problem={problem} retry={reload} />}
      {search.problem !== undefined && <Failed problem={search.problem} retry={search.resume} />}
      {problem === undefined && (isUnfinished || readsPayloads(conditions)) && (
        <SearchProgress search={search} again={reload} />
      )}
      {page === undefined ? (
        problem === undefined && <Loading rows={12} />
      ) : (
        <section class={`panel${isPrevious ? " rows-old" : ""}`} aria-label="Tasks">
          {page.tasks.length > 0 ? (
            <TaskTable
              tasks={page.tasks}
              label="Tasks"
              isByEnd={isByEnd(conditions)}
              selection={{ ids: selected, set: setSelected }}
            />
          ) : isUnfinished ? (
            <Empty icon="search" title="Nothing found so far" />
          ) : (
            empty
          )}
          <Pager next={isUnfinished ? undefined : page.nextCursor} shown={page.tasks.length} what="tasks" />
        </section>
      )}
      {ticked.length > 0 && (
        <SelectionBar
          tasks={ticked}
          isWholePage={ticked.length === started.length}
          chosen={conditions}
          selectPage={() => setSelected(new Set(started.map((task) => task.id)))}
          clear={() => setSelected(new Set())}
          reload={reload}
        />
      )}
    </>
  );
}

function SearchProgress({ search, again }: { search: Search; again: () => void }): JSX.Element {
  const { page, isRunning } = search;
  const isBusy = page === undefined || isRunning;
  const isStopped = !isBusy && page.partial === true && page.tasks.length < PAGE_ROWS;
  const word = isBusy ? "Searching" : isStopped ? "Stopped" : page.nextCursor === undefined ? "Finished" : "Page full";
  return (
    <section class="searching small" aria-label="Search">
      <p role="status">
        <b>{word}</b>
        {page === undefined
          ? "…"
          : `: ${plural(page.scanned ?? 0, "task")} examined, ${count(page.tasks.length)} found`}
      </p>
      {isBusy && <progress aria-label="The search runs" />}
      {page !== undefined && (
        <Button onClick={isRunning ? search.stop : isStopped ? search.resume : again}>
          {isRunning ? "Stop" : isStopped ? "Continue" : "Search again"}
        </Button>
      )}
    </section>
  );
}

/** Tasks of all queues, with filters in the address, and actions on some or all of them. */
import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";

import { plural } from "../format";
import { type Chosen, FILTERS, chosenIn } from "../filters";
import { problemOf, read, request } from "../http";
import { place, setQuery } from "../router";
import { useResource } from "../resource";
import { samples } from "../samples";
import type { State } from "../names";
import type { Task, TaskPage } from "../types";
import { Button, Command, Empty, Failed, Loading, Time, endpoint } from "../ui/basics";
import { PAGE_ROWS, Pager, StateTabs } from "../ui/list";
import { notify } from "../ui/notices";
import { cancelTasks, deleteDead, deleteWaiting, redriveDead } from "./bulk-actions";
import { FilterBar } from "./filter-bar";
import { createTask } from "./queue-actions";
import { TaskDetail } from "./task";
import { TaskTable } from "./task-table";

export function Tasks({ rest }: { rest: readonly string[] }): JSX.Element {
  const [id] = rest;
  return id === undefined ? <TaskList /> : <TaskDetail id={id} />;
}

const STATES: readonly { state: State | ""; text: string; column?: string }[] = [
  { state: "", text: "All" },
  { state: "READY", text: "Ready", column: "ready" },
  { state: "LEASED", text: "Leased", column: "leased" },
  { state: "DELAYED", text: "Delayed", column: "delayed" },
  { state: "COMPLETED", text: "Completed" },
  { state: "FAILED", text: "Failed" },
  { state: "DEAD", text: "Dead", column: "deadLetters" },
  { state: "CANCELLED", text: "Cancelled" },
];

/** Lists of these states begin with the task that ended last: it may have been created long ago. */
const BY_END = ["FAILED", "DEAD", "CANCELLED"];

const isByEnd = ({ state }: Chosen): boolean => state?.length === 1 && BY_END.includes(state[0] ?? "");

const EVERY_MS = 4000;

/** Loads a page of tasks, keeps its rows in place and current, and counts the newer ones. */
function useTasks(
  chosen: Chosen,
  cursor: string,
): {
  page: TaskPage | undefined;
  problem: ReturnType<typeof useResource>["problem"];
  isPrevious: boolean;
  newer: number;
  reload: () => void;
} {
  // Rows stay where they are: once there are some, this loads again only on request. So does a search that ran out of time.
  const [isSettled, setSettled] = useState(false);
  const order = isByEnd(chosen) ? "-finished" : "-created";
  const first = useResource(
    JSON.stringify([chosen, cursor]),
    async (signal) => {
      const query = { ...chosen, order, cursor, limit: PAGE_ROWS, include: "preview" };
      const { value } = await read<TaskPage>("v1/codeq/tasks", query, signal);
      setSettled(value.tasks.length > 0 || value.partial === true);
      return value;
    },
    isSettled ? Infinity : EVERY_MS,
  );
  const ids = first.value?.tasks.map((task) => task.id) ?? [];
  const [top] = first.value?.tasks ?? [];
  const since = isByEnd(chosen) ? { finishedAfter: top?.finishedAt } : { createdAfter: top?.createdAt };
  const changed = useResource(
    ids.join(),
    async (signal) => {
      if (ids.length === 0) return { tasks: new Map<string, Task>(), isPartial: false, newer: 0 };
      const [now, latest] = await Promise.all([
        read<TaskPage>("v1/codeq/tasks", { ids, limit: PAGE_ROWS, include: "preview" }, signal),
        cursor === ""
          ? read<TaskPage>("v1/codeq/tasks", { ...chosen, ...since, order, limit: PAGE_ROWS }, signal)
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
  const updated = (task: Task): Task | undefined => current?.tasks.get(task.id) ?? (isComplete ? undefined : task);
  const page = first.value && { ...first.value, tasks: first.value.tasks.flatMap((task) => updated(task) ?? []) };
  const isEmptied = ids.length > 0 && page?.tasks.length === 0;
  const { reload } = first;
  useEffect(() => {
    if (isEmptied) reload();
  }, [isEmptied, changed.at, reload]);
  return {
    page,
    problem: first.problem,
    isPrevious: first.isPrevious,
    newer: current?.newer ?? 0,
    reload,
  };
}

function TaskList(): JSX.Element {
  const { query } = place.value;
  const chosen = chosenIn(query);
  const state = chosen.state?.length === 1 ? (chosen.state[0] ?? "") : "";
  const cursor = query.get("cursor") ?? "";
  const { page, problem, isPrevious, newer, reload } = useTasks(chosen, cursor);
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const key = query.toString();
  useEffect(() => setSelected(new Set()), [key]);
  // Selected tasks may have left the page since.
  const ticked = page?.tasks.filter((task) => selected.has(task.id)) ?? [];
  const isFiltered = Object.keys(chosen).length > 0;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Tasks</h1>
        {newer > 0 && (
          <Button kind="quiet" icon="up" onClick={reload}>
            {newer >= PAGE_ROWS ? `${PAGE_ROWS} or more newer tasks` : plural(newer, "newer task")}
          </Button>
        )}
        <Button
          icon="plus"
          needs="produce"
          onClick={() => createTask({ command: chosen.command?.[0] ?? "", payload: "{}", priority: 0 })}
        >
          New task
        </Button>
      </div>
      <StateTabs
        tabs={STATES.map((tab) => ({
          ...tab,
          total: tab.column === undefined ? null : samples.value.last(tab.column),
        }))}
        chosen={chosen.state ?? [""]}
      />
      <FilterBar chosen={chosen} />
      {problem !== undefined && <Failed problem={problem} retry={reload} />}
      {page === undefined ? (
        problem === undefined && <Loading rows={12} />
      ) : (
        <section class={`panel${isPrevious ? " rows-old" : ""}`} aria-label="Tasks">
          {page.tasks.length === 0 ? (
            <NoTasks isFiltered={isFiltered} isPartial={page.partial === true} />
          ) : (
            <TaskTable
              tasks={page.tasks}
              label="Tasks"
              isByEnd={isByEnd(chosen)}
              selection={{ ids: selected, set: setSelected }}
            />
          )}
          {page.partial === true && (
            <p class="pager">
              The search stopped after two seconds
              {page.tasks.length > 0 && (
                <>
                  {" "}
                  at tasks {isByEnd(chosen) ? "that ended" : "created"}{" "}
                  <Time at={isByEnd(chosen) ? page.tasks.at(-1)?.finishedAt : page.tasks.at(-1)?.createdAt} />
                </>
              )}
              . Continue with the next page.
            </p>
          )}
          <Pager next={page.nextCursor} shown={page.tasks.length} what="tasks" />
        </section>
      )}
      {ticked.length > 0 && page !== undefined && (
        <SelectionBar
          tasks={ticked}
          hasMore={page.nextCursor !== undefined && ticked.length === page.tasks.length}
          chosen={chosen}
          state={state}
          clear={() => setSelected(new Set())}
          reload={reload}
        />
      )}
    </>
  );
}

function NoTasks({ isFiltered, isPartial }: { isFiltered: boolean; isPartial: boolean }): JSX.Element {
  if (isPartial) return <Empty icon="search" title="Nothing found so far" />;
  if (isFiltered) {
    return (
      <Empty icon="tasks" title="No task matches">
        <Button
          onClick={() =>
            setQuery(
              Object.fromEntries(
                ["state", "cursor", ...FILTERS.map((filter) => filter.name)].map((name) => [name, undefined]),
              ),
            )
          }
        >
          Show all tasks
        </Button>
      </Empty>
    );
  }
  return (
    <Empty icon="tasks" title="No tasks yet">
      <p>A task is a JSON payload in a queue. This command creates one:</p>
      <Command
        label="Command that creates a task"
        text={`codeq task create greet '{"name":"Ada"}' --endpoints ${endpoint()}`}
      />
    </Empty>
  );
}

interface SelectionProps {
  tasks: readonly Task[];
  /** The whole page is selected, and there are further pages. */
  hasMore: boolean;
  chosen: Chosen;
  state: string;
  clear: () => void;
  reload: () => void;
}

function SelectionBar({ tasks, hasMore, chosen, state, clear, reload }: SelectionProps): JSX.Element {
  const [wantsAll, setAll] = useState(false);
  // An unticked task ends the selection of all that match, and ticking it again does not bring it back.
  const isAll = wantsAll && hasMore;
  useLayoutEffect(() => setAll(false), [hasMore]);
  const filter: Chosen = isAll ? chosen : { ids: tasks.map((task) => task.id) };
  const what = isAll ? "all matching tasks" : plural(tasks.length, "selected task");
  const queues = new Set(tasks.map((task) => task.command));
  const [queue = ""] = queues;
  // Without a filter for the state, other pages can hold tasks in other states.
  const are = (...states: readonly State[]): boolean =>
    isAll ? states.some((one) => one === state) : tasks.every((task) => states.includes(task.state));
  const isOneQueue = isAll ? chosen.command?.length === 1 : queues.size === 1;
  const isDead = are("DEAD");
  const act = (open: () => void) => () => {
    open();
    clear();
  };
  return (
    <div class="selection" role="region" aria-label="Selected tasks">
      <p>
        <b>{isAll ? "All matching tasks" : `${tasks.length} selected`}</b>
        {hasMore && !isAll && (
          <Button kind="quiet" onClick={() => setAll(true)}>
            Select all that match the filter
          </Button>
        )}
      </p>
      {isDead ? (
        <Button icon="retry" needs="operate" onClick={act(() => redriveDead(what, filter))}>
          Redrive
        </Button>
      ) : (
        <Button
          icon="retry"
          needs="operate"
          why={
            isAll
              ? "Only dead letters can be retried all at once"
              : are("DELAYED", "FAILED", "CANCELLED", "DEAD")
                ? undefined
                : "Select only delayed, failed, dead or cancelled tasks"
          }
          onClick={() => retryEach(tasks).then(clear).then(reload)}
        >
          Retry now
        </Button>
      )}
      <Button
        icon="cancelled"
        needs="operate"
        why={
          are("READY", "DELAYED", "LEASED") || (isAll && state === "") ? undefined : "Ended tasks cannot be cancelled"
        }
        onClick={act(() => cancelTasks(what, filter))}
      >
        Cancel
      </Button>
      <Button
        icon="trash"
        needs="delete"
        why={
          isDead || (isOneQueue && are("READY", "DELAYED"))
            ? undefined
            : "Select only dead letters, or only waiting tasks of one queue"
        }
        onClick={act(() => (isDead ? deleteDead(what, filter) : deleteWaiting(what, queue, filter)))}
      >
        Delete
      </Button>
      <Button kind="quiet" icon="close" label="Clear the selection" onClick={clear} />
    </div>
  );
}

/** Retries tasks one by one: only dead letters have an operation for many. */
async function retryEach(tasks: readonly Task[]): Promise<void> {
  let done = 0;
  let reason = "";
  for (const task of tasks) {
    try {
      await retry(task);
      done += 1;
    } catch (error) {
      reason = problemOf(error).detail;
    }
  }
  notify(
    `${plural(done, "task")} will run again${done < tasks.length ? `, ${tasks.length - done} not: ${reason}` : ""}`,
    done === tasks.length ? "good" : "bad",
  );
}

/** Lets a task run now: again if it has ended, earlier if it waits. */
export async function retry(task: Task): Promise<void> {
  if (task.state === "DELAYED") await request("PATCH", `v1/codeq/tasks/${task.id}`, { body: { delaySeconds: 0 } });
  else await request("POST", `v1/codeq/tasks/${task.id}/redrive`, { body: {} });
}

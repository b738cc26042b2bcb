/** Tasks of all queues, with filters in the address, and actions on some or all of them. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";

import { isAllTenants, samplesFit, tenantsQuery } from "../access";
import { FILTERS, RETRYING, chosenIn, conditionsOf } from "../filters";
import { referenceIn } from "../format";
import { read } from "../http";
import { useResource } from "../resource";
import { go, place, setQuery, to } from "../router";
import { samples } from "../samples";
import type { TaskPage } from "../types";
import { Button, Command, Empty, Failed, Loading, Missing, tenantFlags } from "../ui/basics";
import { StateTabs } from "../ui/list";
import { FilterBar } from "./filter-bar";
import { createTask } from "./queue-actions";
import { TaskDetail } from "./task";
import { NewerTasks, TaskResults, useTasks } from "./task-results";
import { NeedsTenant } from "./tenants";

export function Tasks({ rest }: { rest: readonly string[] }): JSX.Element {
  const [id] = rest;
  if (id === undefined) return <TaskList />;
  if (!isAllTenants()) return <TaskDetail id={id} />;
  return referenceIn(id) === undefined ? <TaskOfAnyTenant id={id} /> : <NeedsTenant title="Task" />;
}

/** Finds the tenant of a task, and opens the task there. */
function TaskOfAnyTenant({ id }: { id: string }): JSX.Element {
  const found = useResource(
    id,
    async (signal) => (await read<TaskPage>("v1/codeq/tasks", { ...tenantsQuery(), ids: id }, signal)).value.tasks,
    Infinity,
  );
  const tenant = found.value?.[0]?.tenantId;
  useEffect(() => {
    if (tenant !== undefined) go(to(["tasks", id], { tenant }), "replace");
  }, [id, tenant]);
  if (found.problem !== undefined) return <Failed problem={found.problem} retry={found.reload} />;
  if (found.value?.length !== 0) return <Loading />;
  return (
    <Missing what="task" id={id}>
      It may have been deleted after its retention time.
    </Missing>
  );
}

const STATES: readonly { state: string; text: string; column?: string }[] = [
  { state: "", text: "All" },
  { state: "READY", text: "Ready", column: "ready" },
  { state: "LEASED", text: "Leased", column: "leased" },
  { state: "DELAYED", text: "Delayed", column: "delayed" },
  { state: RETRYING, text: "Retrying", column: "retrying" },
  { state: "WAITING", text: "Waiting" },
  { state: "COMPLETED", text: "Completed" },
  { state: "FAILED", text: "Failed" },
  { state: "DEAD", text: "Dead", column: "deadLetters" },
  { state: "CANCELLED", text: "Cancelled" },
];

function TaskList(): JSX.Element {
  const chosen = chosenIn(place.value.query);
  const tasks = useTasks(conditionsOf(chosen));
  // The samples know no filters.
  const hasTotals = Object.keys(chosen).every((name) => name === "state") && samplesFit();
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Tasks</h1>
        <NewerTasks tasks={tasks} />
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
          total: tab.column === undefined || !hasTotals ? null : samples.value.last(tab.column),
        }))}
        chosen={chosen.state ?? [""]}
      />
      <FilterBar chosen={chosen} />
      <TaskResults tasks={tasks} empty={<NoTasks isFiltered={Object.keys(chosen).length > 0} />} />
    </>
  );
}

function NoTasks({ isFiltered }: { isFiltered: boolean }): JSX.Element {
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
      <Command label="Command that creates a task" text={`codeq task create greet '{"name":"Ada"}'${tenantFlags()}`} />
    </Empty>
  );
}

/** The processes that run tasks. */
import type { JSX } from "preact";

import { type FilterInput, valuesIn } from "../filters";
import { plural } from "../format";
import { readPages } from "../http";
import { now } from "../live";
import { inOrder, isNamed, isPresent, processesOf } from "../processes";
import { place } from "../router";
import { useResource } from "../resource";
import type { Workers as WorkerPage } from "../types";
import { Command, Empty, Failed, Loading, tenantFlags } from "../ui/basics";
import { PAGE_ROWS, Pager } from "../ui/list";
import { FilterBar } from "./filter-bar";
import { WorkerTable } from "./worker-table";

const EVERY_MS = 3000;
const WORKERS_PAGE = 500;

const FILTERS: readonly FilterInput[] = [
  { name: "process", label: "Process or host", isDirect: true },
  { name: "command", label: "Queue", isDirect: true },
];

export function Workers(): JSX.Element {
  const { query } = place.value;
  const chosen = valuesIn(query, ["process", "command"]);
  const command = chosen.command?.[0] ?? "";
  // The server's pages count workers, not processes.
  const found = useResource(
    command,
    (signal) => readPages<WorkerPage>("v1/codeq/workers", { command, limit: WORKERS_PAGE }, signal),
    EVERY_MS,
  );
  const missing = [...new Set(found.value?.flatMap((page) => page.missing))];
  const all = processesOf(found.value?.flatMap((page) => page.workers) ?? []);
  const processes = inOrder(
    all.filter((process) => isNamed(process, chosen.process?.[0] ?? "")),
    now.value,
  );
  const start = Number(query.get("cursor")) || 0;
  const shown = processes.slice(start, start + PAGE_ROWS);
  const end = start + shown.length;
  const present = processes.filter((process) => isPresent(process, now.value));
  const running = present.reduce((sum, process) => sum + process.tasks, 0);
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Workers</h1>
        {processes.length > 0 && (
          <span class="fine">
            {plural(present.length, "process runs", "processes run")} {plural(running, "task")}
          </span>
        )}
      </div>
      <FilterBar chosen={chosen} filters={FILTERS} />
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {missing.length > 0 && (
        <p class="notice warn">
          {plural(missing.length, "node")} did not report all workers: {missing.join(", ")}. Some of the workers that
          only talk to {missing.length === 1 ? "it" : "them"} are missing here.
        </p>
      )}
      {found.value === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label="Workers">
          {processes.length > 0 ? (
            <>
              <WorkerTable processes={shown} reload={found.reload} />
              <Pager next={end < processes.length ? String(end) : undefined} shown={shown.length} what="processes" />
            </>
          ) : Object.keys(chosen).length > 0 ? (
            <Empty icon="workers" title="No matching process has asked for tasks in the last hour" />
          ) : (
            <NoWorkers />
          )}
        </section>
      )}
    </>
  );
}

function NoWorkers(): JSX.Element {
  return (
    <Empty icon="workers" title="No worker has asked for tasks in the last hour">
      <p>A worker claims tasks, processes them and reports the outcome. This command runs any program for each task:</p>
      <Command label="Command that starts a worker" text={`codeq worker run greet${tenantFlags()} -- cat`} />
    </Empty>
  );
}

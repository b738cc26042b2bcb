/** Groups of tasks with a common end, with filters in the address. */
import type { JSX } from "preact";

import { BATCH_FILTERS, type Chosen, flagsOf, valuesIn } from "../filters";
import { read } from "../http";
import { useResource } from "../resource";
import { place, setQuery } from "../router";
import type { BatchPage } from "../types";
import { Command, Empty, Failed, Loading, tenantFlags } from "../ui/basics";
import { PAGE_ROWS, Pager, StateTabs } from "../ui/list";
import { BatchDetail } from "./batch";
import { BATCH_STATES, BatchTable } from "./batch-table";
import { FilterBar } from "./filter-bar";

export function Batches({ rest }: { rest: readonly string[] }): JSX.Element {
  const [id] = rest;
  return id === undefined ? <BatchList /> : <BatchDetail id={id} />;
}

const EVERY_MS = 4000;

const TABS = [
  { state: "", text: "All" },
  ...Object.entries(BATCH_STATES).map(([state, { word }]) => ({ state, text: word })),
];

const EXAMPLE = JSON.stringify({
  name: "intro",
  tasks: [
    { name: "encode", command: "video", payload: 1 },
    { command: "web", payload: 1, dependsOn: ["encode"] },
  ],
});

function BatchList(): JSX.Element {
  const { query } = place.value;
  const chosen = valuesIn(query, ["state", ...BATCH_FILTERS.map((filter) => filter.name)]);
  const cursor = query.get("cursor") ?? "";
  const hasChildren = query.has("children");
  const outermost = hasChildren || chosen.parentId !== undefined ? undefined : true;
  const depthFlag = chosen.parentId !== undefined ? "" : hasChildren ? " --children" : " --outermost";
  const found = useResource(
    JSON.stringify([chosen, outermost, cursor]),
    async (signal) =>
      (await read<BatchPage>("v1/codeq/batches", { ...chosen, outermost, cursor, limit: PAGE_ROWS }, signal)).value,
    EVERY_MS,
  );
  const page = found.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Batches</h1>
      </div>
      <StateTabs tabs={TABS} chosen={chosen.state ?? [""]} />
      <FilterBar chosen={chosen} filters={BATCH_FILTERS}>
        {chosen.parentId === undefined && (
          <label class="check">
            <input
              type="checkbox"
              checked={hasChildren}
              onChange={() => setQuery({ children: hasChildren ? undefined : "true", cursor: undefined })}
            />
            Include child batches
          </label>
        )}
      </FilterBar>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {page === undefined ? (
        found.problem === undefined && <Loading rows={12} />
      ) : (
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label="Batches">
          {page.batches.length > 0 ? (
            <BatchTable batches={page.batches} label="Batches" />
          ) : page.nextCursor !== undefined ? (
            <Empty icon="search" title="Nothing found so far" />
          ) : cursor !== "" ? (
            <Empty icon="batches" title="No further batches" />
          ) : (
            <NoBatches chosen={chosen} />
          )}
          {page.partial === true && <p class="pager">The search stopped at its limit. Continue with the next page.</p>}
          <Pager next={page.nextCursor} shown={page.batches.length} what="batches" />
        </section>
      )}
      {page !== undefined && page.batches.length > 0 && (
        <Command
          label="List these batches with codeq"
          text={`codeq batch list${flagsOf(chosen, BATCH_FILTERS)}${depthFlag}${tenantFlags()}`}
        />
      )}
    </>
  );
}

function NoBatches({ chosen }: { chosen: Chosen }): JSX.Element {
  if (Object.keys(chosen).length > 0) {
    return (
      <Empty icon="batches" title="No batch matches">
        <a class="button" href="batches">
          Show all batches
        </a>
      </Empty>
    );
  }
  return (
    <Empty icon="batches" title="No batches yet">
      <p>
        A batch is a group of tasks with a common end. Its tasks can depend on each other. This command creates one:
      </p>
      <Command label="Command that creates a batch" text={`codeq batch create '${EXAMPLE}'${tenantFlags()}`} />
    </Empty>
  );
}

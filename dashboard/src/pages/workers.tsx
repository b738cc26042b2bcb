/** The programs that process tasks. */
import type { JSX } from "preact";

import { plural } from "../format";
import { read } from "../http";
import { place } from "../router";
import { useResource } from "../resource";
import type { Workers as WorkerPage } from "../types";
import { Command, Empty, Failed, Loading, endpoint } from "../ui/basics";
import { PAGE_ROWS, Pager } from "../ui/list";
import { WorkerTable } from "./worker-table";

const EVERY_MS = 3000;

export function Workers(): JSX.Element {
  const cursor = place.value.query.get("cursor") ?? "";
  const page = useResource(
    cursor,
    async (signal) => (await read<WorkerPage>("v1/codeq/workers", { limit: PAGE_ROWS, cursor }, signal)).value,
    EVERY_MS,
  );
  const found = page.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Workers</h1>
        {found !== undefined && found.workers.length > 0 && <span class="fine">Seen in the last hour</span>}
      </div>
      {page.problem !== undefined && <Failed problem={page.problem} retry={page.reload} />}
      {found?.missing !== undefined && found.missing.length > 0 && (
        <p class="notice warn">
          {plural(found.missing.length, "node")} did not report all workers: {found.missing.join(", ")}. Some of the
          workers that only talk to {found.missing.length === 1 ? "it" : "them"} are missing here.
        </p>
      )}
      {found === undefined ? (
        page.problem === undefined && <Loading />
      ) : (
        <section class="panel" aria-label="Workers">
          {found.workers.length === 0 ? (
            <Empty icon="workers" title="No worker has asked for tasks in the last hour">
              <p>
                A worker claims tasks, processes them and reports the outcome. This command runs any program for each
                task:
              </p>
              <Command
                label="Command that starts a worker"
                text={`codeq worker run --queue greet --endpoints ${endpoint()} -- cat`}
              />
            </Empty>
          ) : (
            <>
              <WorkerTable workers={found.workers} />
              <Pager next={found.nextCursor} shown={found.workers.length} what="workers" />
            </>
          )}
        </section>
      )}
    </>
  );
}

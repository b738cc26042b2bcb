/** What was done to many tasks at once, by whom, and how far it is. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";

import { statesText } from "../format";
import { read } from "../http";
import { subscribe } from "../live";
import { place } from "../router";
import { useResource } from "../resource";
import type { OperationKind } from "../names";
import type { Operation, OperationPage } from "../types";
import { Badge, Command, Empty, Failed, Loading, Table, Time, tenantFlags } from "../ui/basics";
import { Obstacles, Progress, StopOrResume, scopeText } from "../ui/bulk";
import { PAGE_ROWS, Pager } from "../ui/list";

const KINDS: Record<OperationKind, { text: string; done: string }> = {
  "dlq.redrive": { text: "Redrive dead letters", done: "redriven" },
  "dlq.purge": { text: "Delete dead letters", done: "deleted" },
  "queue.purge": { text: "Purge a queue", done: "deleted" },
  "tasks.cancel": { text: "Cancel tasks", done: "cancelled" },
};

/** Every retry has the kind `dlq.redrive`. */
function wordsOf({ kind, request: sent }: Operation): { text: string; done: string } {
  const states = (sent as { states?: string[] | null } | null)?.states ?? ["DEAD"];
  if (kind !== "dlq.redrive" || states.join() === "DEAD") return KINDS[kind];
  if (states.join() === "DELAYED") return { text: "Run delayed tasks now", done: "made ready" };
  return { ...KINDS[kind], text: `Redrive ${statesText(states)} tasks` };
}

const TONES = { RUNNING: "leased", STOPPED: "warn", SUCCEEDED: "good", FAILED: "bad" } as const;
const WORDS = { RUNNING: "Running", STOPPED: "Stopped", SUCCEEDED: "Finished", FAILED: "Failed" } as const;

export function Operations(): JSX.Element {
  const cursor = place.value.query.get("cursor") ?? "";
  const page = useResource(
    cursor,
    // A dry run only counts. Every bulk dialog makes one.
    async (signal) =>
      (await read<OperationPage>("v1/codeq/operations", { dryRun: false, limit: PAGE_ROWS, cursor }, signal)).value,
    10_000,
  );
  const { reload } = page;
  useEffect(() => subscribe("operation", reload), [reload]);
  const operations = page.value?.operations;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Operations</h1>
      </div>
      {page.problem !== undefined && <Failed problem={page.problem} retry={reload} />}
      {operations === undefined ? (
        page.problem === undefined && <Loading />
      ) : (
        <section class="panel" aria-label="Operations">
          {operations.length === 0 ? (
            <Empty icon="operations" title="No operations in the last week">
              <p>
                An operation changes many tasks at once: it redrives dead letters, cancels or deletes tasks. It runs on
                the server, and continues when you close this page. This command counts what a redrive would change:
              </p>
              <Command
                label="Command that counts what a redrive would change"
                text={`codeq dlq redrive --dry-run${tenantFlags()}`}
              />
            </Empty>
          ) : (
            <>
              <List operations={operations} reload={reload} />
              <Pager next={page.value?.nextCursor} shown={operations.length} what="operations" />
            </>
          )}
        </section>
      )}
    </>
  );
}

function List({ operations, reload }: { operations: readonly Operation[]; reload: () => void }): JSX.Element {
  return (
    <Table
      label="Operations"
      columns={[
        { name: "Operation" },
        { name: "State" },
        { name: "Progress", class: "wide-only" },
        { name: "Started", class: "number wide-only" },
        { name: "By", class: "wide-only" },
        { name: <span class="hidden">Actions</span> },
      ]}
    >
      {operations.map((operation) => (
        <tr key={operation.operationId}>
          <th scope="row">
            {wordsOf(operation).text}
            <small class="filter long">{scopeText(operation)}</small>
            <div class="filter fine narrow-only">
              <Obstacles operation={operation} />
            </div>
          </th>
          <td>
            <Badge tone={TONES[operation.state]}>{WORDS[operation.state]}</Badge>
          </td>
          <td class="wide-only">
            <Progress operation={operation} done={wordsOf(operation).done} />
          </td>
          <td class="number wide-only">
            <Time at={operation.startedAt} />
          </td>
          <td class="wide-only">{operation.startedBy}</td>
          <td class="number small">
            {["RUNNING", "STOPPED"].includes(operation.state) && <StopOrResume operation={operation} then={reload} />}
          </td>
        </tr>
      ))}
    </Table>
  );
}

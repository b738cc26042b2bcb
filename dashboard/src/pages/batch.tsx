/** One batch: how far it is, what its tasks wait for, and the ways to cancel or redrive it. */
import type { JSX } from "preact";

import { MEMBERS_MAX, type Member, type MemberPage, nameOf, readBatch, readMembers, routeOf, sizeOf } from "../batch";
import { capital, count, plural } from "../format";
import { read, request } from "../http";
import { useResource } from "../resource";
import { place, to } from "../router";
import type { Batch, BatchCounts, BatchPage } from "../types";
import {
  Button,
  Command,
  Empty,
  Fact,
  Facts,
  Failed,
  Labels,
  Loading,
  Missing,
  Panel,
  Time,
  copy,
  tenantFlags,
} from "../ui/basics";
import { openBulk } from "../ui/bulk";
import { ActionDialog, openDialog } from "../ui/dialog";
import { Pager } from "../ui/list";
import { MemberGraph, MemberTable } from "./batch-members";
import { BatchBadge, BatchTable, Shares, statesOf } from "./batch-table";

const EVERY_MS = 2000;
const CHILDREN_EVERY_MS = 4000;
const CHILDREN_SHOWN = 10;

export function BatchDetail({ id }: { id: string }): JSX.Element {
  const cursor = place.value.query.get("cursor") ?? "";
  const found = useResource(
    `${id} ${cursor}`,
    async (signal) => {
      const [batch, page] = await Promise.all([readBatch(id, signal), readMembers(id, cursor, signal)]);
      return { batch, page };
    },
    EVERY_MS,
  );
  if (found.problem?.code === "batch_not_found") {
    return (
      <Missing what="batch" id={id}>
        It may belong to another tenant, or it has ended and is no longer kept.
      </Missing>
    );
  }
  const batch = found.value?.batch;
  return (
    <>
      <div class="title">
        <div class="heading">
          <a href="batches">Batches</a>
          <h1 tabIndex={-1}>
            <span class="long">{batch?.name ?? "Batch"}</span> {batch !== undefined && <BatchBadge batch={batch} />}
          </h1>
        </div>
        {batch !== undefined && <Actions batch={batch} reload={found.reload} />}
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {found.value === undefined ? found.problem === undefined && <Loading /> : <Content {...found.value} />}
    </>
  );
}

function Content({ batch, page }: { batch: Batch; page: MemberPage }): JSX.Element {
  const { batchId } = batch;
  const { members, isWhole } = page;
  return (
    <>
      <section class="panel story" aria-label="State">
        <p>
          <b>
            {count(batch.counts.completed)} of {plural(sizeOf(batch), "task")} completed.
          </b>{" "}
          {outlookOf(batch)}
        </p>
        <Shares batch={batch} />
        <Counts batch={batch} />
      </section>
      {!batch.cancelled && <Lost members={members} />}
      {members.length > 0 && <Dependencies page={page} />}
      <div class="columns">
        <div>
          {(!isWhole || members.some((member) => member.childBatchId !== undefined)) && <Children id={batchId} />}
          <Panel title="Tasks" aside={<a href={to(["tasks"], { batchId })}>Search its tasks</a>}>
            {members.length === 0 ? <Empty icon="tasks" title="No tasks" /> : <MemberTable members={members} />}
            <Pager next={page.nextCursor} shown={members.length} what="tasks" />
          </Panel>
        </div>
        <div>
          <Panel title="Details">
            <div class="body">
              <Details batch={batch} />
            </div>
          </Panel>
          <Commands id={batchId} />
        </div>
      </div>
    </>
  );
}

/** What happens next. */
function outlookOf({ state, counts }: Batch): string {
  switch (state) {
    case "OPEN":
      return "The batch is open: it accepts more tasks, and cannot end before it is sealed.";
    case "RUNNING":
      return "The batch ends when no task runs or can start.";
    case "SUCCEEDED":
      return "The batch has succeeded.";
    case "FAILED":
      return counts.waiting === 0
        ? "No task runs any more."
        : `No task runs, and ${plural(counts.waiting, "task waits", "tasks wait")} for others that did not complete.`;
    case "CANCELLED":
      return counts.active === 0 ? "The batch is cancelled." : "The batch is cancelled. Its workers are asked to stop.";
  }
}

/** The legend of the bar. A waiting task is in no queue yet, so the list of tasks cannot show it. */
function Counts({ batch }: { batch: Batch }): JSX.Element {
  const listOf = (state: keyof BatchCounts): string =>
    to(["tasks"], {
      batchId: batch.batchId,
      state: state === "active" ? ["DELAYED", "READY", "LEASED"] : state.toUpperCase(),
    });
  return (
    <ul class="counts" aria-label="Tasks by state">
      {statesOf(batch).map((state) => {
        const text = `${count(batch.counts[state])} ${state}`;
        return (
          <li key={state}>
            <i class={`dot ${state}`} />
            {state === "waiting" ? text : <a href={listOf(state)}>{text}</a>}
          </li>
        );
      })}
    </ul>
  );
}

const LOST_NAMED = 3;

/** Says which members can never complete, because their tasks were deleted. */
function Lost({ members }: { members: readonly Member[] }): JSX.Element | null {
  const lost = members.filter((member) => member.isDeleted && member.state !== "COMPLETED");
  if (lost.length === 0) return null;
  const more = lost.length > LOST_NAMED ? ` and ${lost.length - LOST_NAMED} more` : "";
  return (
    <p class="notice warn long">
      {lost.length === 1 ? "A task that did not complete was" : "Tasks that did not complete were"} deleted and cannot
      be redriven: {lost.slice(0, LOST_NAMED).map(nameOf).join(", ")}
      {more}. The batch can no longer succeed. If tasks keep waiting, cancel it.
    </p>
  );
}

function Dependencies({ page: { members, isWhole } }: { page: MemberPage }): JSX.Element {
  const hasAll = members.some((member) => member.dependsOnAll === true);
  if (isWhole && (hasAll || members.some((member) => member.dependsOn !== undefined))) {
    return (
      <Panel title="Dependencies" aside={hasAll && <span class="fine">Dashed: waits for all other tasks</span>}>
        <MemberGraph members={members} />
      </Panel>
    );
  }
  const why = isWhole
    ? "No task depends on another"
    : `This batch is too large for a graph, which shows up to ${MEMBERS_MAX} tasks`;
  return <Panel title="Dependencies" aside={<span class="none">{why}</span>} />;
}

function Children({ id }: { id: string }): JSX.Element | null {
  const found = useResource(
    id,
    async (signal) =>
      (await read<BatchPage>("v1/codeq/batches", { parentId: id, limit: CHILDREN_SHOWN }, signal)).value,
    CHILDREN_EVERY_MS,
  );
  if (found.problem !== undefined) return <Failed problem={found.problem} retry={found.reload} />;
  const { batches = [], nextCursor } = found.value ?? {};
  if (batches.length === 0 && nextCursor === undefined) return null;
  return (
    <Panel title="Child batches" aside={<a href={to(["batches"], { parentId: id })}>All child batches</a>}>
      {batches.length > 0 && <BatchTable batches={batches} label="Child batches" isNarrow />}
      {nextCursor !== undefined && <p class="pager">The list of all child batches may have more.</p>}
    </Panel>
  );
}

function Details({ batch }: { batch: Batch }): JSX.Element {
  const { batchId, parentId, labels } = batch;
  return (
    <Facts>
      <Fact name="Batch id">
        <code class="long">{batchId}</code>
        <span class="small">
          <Button kind="quiet" icon="copy" label="Copy the id" onClick={() => copy(batchId)} />
        </span>
      </Fact>
      {parentId !== undefined && (
        <Fact name="Parent batch">
          <a href={to(["batches", parentId])}>
            <code class="long">{parentId}</code>
          </a>
        </Fact>
      )}
      {labels !== undefined && <Labels labels={labels} page="batches" />}
      <Fact name="Created">
        <Time at={batch.createdAt} reachable />
      </Fact>
      <Fact name="Changed">
        <Time at={batch.updatedAt} reachable />
      </Fact>
      <Fact name="Callbacks" tip="The callback tasks that the batch has created">
        <span class="links">
          {batch.called.length === 0 && <span class="none">None started</span>}
          {batch.called.map(({ when, taskId }) =>
            taskId === undefined ? (
              <span key={when}>{capital(when)}</span>
            ) : (
              <a key={when} href={to(["tasks", taskId])}>
                {capital(when)}
              </a>
            ),
          )}
        </span>
      </Fact>
    </Facts>
  );
}

function Commands({ id }: { id: string }): JSX.Element {
  const commands = {
    "Show this batch": "batch get",
    "List its members": "batch tasks",
    "List its results": "batch results",
    "Search its tasks": "task list --batch",
  };
  return (
    <Panel title="As a command">
      <div class="body stack">
        {Object.entries(commands).map(([label, words]) => (
          <Command key={label} label={`${label} with codeq`} text={`codeq ${words} ${id}${tenantFlags()}`} />
        ))}
      </div>
    </Panel>
  );
}

function Actions({ batch, reload }: { batch: Batch; reload: () => void }): JSX.Element {
  const { batchId, state } = batch;
  const why = state === "SUCCEEDED" ? "It has succeeded" : state === "CANCELLED" ? "It is cancelled" : undefined;
  // The counts do not show the dead letters of a child batch that still runs. The dialog counts them.
  const redrive = (): void =>
    openBulk({
      title: "Redrive the dead and failed tasks of this batch",
      action: "Redrive",
      done: "redriven",
      path: `${routeOf(batchId)}/redrive`,
      body: {},
      command: `codeq batch redrive ${batchId}`,
      hasAttempts: true,
    });
  return (
    <>
      <Button icon="retry" needs="operate" why={why} onClick={redrive}>
        Redrive
      </Button>
      <Button
        icon="cancelled"
        needs="produce"
        why={why}
        onClick={() => openDialog(() => <Cancel id={batchId} reload={reload} />)}
      >
        Cancel
      </Button>
    </>
  );
}

function Cancel({ id, reload }: { id: string; reload: () => void }): JSX.Element {
  return (
    <ActionDialog
      title="Cancel this batch"
      action="Cancel the batch"
      isDangerous
      command={`codeq batch cancel ${id}${tenantFlags()}`}
      act={async () => {
        const { value } = await request<Batch>("POST", `${routeOf(id)}/cancel`);
        reload();
        return value.cancelled ? "The batch is cancelled" : "The batch has succeeded meanwhile";
      }}
    >
      <p>
        Its tasks and child batches are cancelled, and their workers are asked to stop. Tasks that wait for others never
        start. A cancelled batch cannot be redriven.
      </p>
    </ActionDialog>
  );
}

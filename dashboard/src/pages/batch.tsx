/** One batch: how far it is, what its tasks wait for, and the ways to cancel or redrive it. */
import type { JSX } from "preact";

import { MEMBERS_MAX, type MemberPage, readBatch, readMembers, routeOf, sizeOf } from "../batch";
import { read, request } from "../http";
import { useResource } from "../resource";
import { place, to } from "../router";
import type { Batch, BatchPage } from "../types";
import {
  Button,
  Command,
  CommandPanel,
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
import { MemberGraph } from "./batch-graph";
import { Members } from "./batch-members";
import { BatchState } from "./batch-state";
import { BatchBadge, BatchTable } from "./batch-table";

const EVERY_MS = 2000;
const CHILDREN_EVERY_MS = 4000;
const CHILDREN_SHOWN = 10;

export function BatchDetail({ id }: { id: string }): JSX.Element {
  const cursor = place.value.query.get("cursor") ?? undefined;
  const state = place.value.query.get("state") ?? "";
  const found = useResource(
    JSON.stringify([id, cursor, state]),
    async (signal) => {
      const batch = await readBatch(id, signal);
      // The graph of a small batch needs all members.
      const query = sizeOf(batch) <= MEMBERS_MAX ? {} : { cursor, state: state === "" ? undefined : [state] };
      return { batch, state, page: await readMembers(batch, query, signal) };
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
          <span>
            <a href="batches">Batches</a>
            {batch?.parentId !== undefined && (
              <>
                {" "}
                / <a href={to(["batches", batch.parentId])}>Parent batch</a>
              </>
            )}
          </span>
          <h1 tabIndex={-1}>
            <span class="long">{batch?.name ?? "Batch"}</span> {batch !== undefined && <BatchBadge batch={batch} />}
          </h1>
        </div>
        {batch !== undefined && <Actions batch={batch} reload={found.reload} />}
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {found.value === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <Content {...found.value} reload={found.reload} />
      )}
    </>
  );
}

interface ContentProps {
  batch: Batch;
  page: MemberPage;
  state: string;
  reload: () => void;
}

function Content(props: ContentProps): JSX.Element {
  const { batch, page } = props;
  const { batchId } = batch;
  const { members, isWhole } = page;
  return (
    <>
      <BatchState batch={batch} members={members} />
      {sizeOf(batch) > 0 && <Dependencies page={page} />}
      <Members {...props} />
      {(!isWhole || members.some((member) => member.childBatchId !== undefined)) && <Children id={batchId} />}
      <Panel title="Details">
        <div class="body">
          <Details batch={batch} />
        </div>
      </Panel>
      <Commands id={batchId} />
    </>
  );
}

function Dependencies({ page: { members, isWhole } }: { page: MemberPage }): JSX.Element {
  if (isWhole && members.some((member) => (member.dependsOn ?? member.dependsOnAll ?? member.parent) !== undefined)) {
    return (
      <Panel title="Dependencies">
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
      {batches.length > 0 && <BatchTable batches={batches} label="Child batches" />}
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
    <CommandPanel>
      {Object.entries(commands).map(([label, words]) => (
        <Command key={label} label={`${label} with codeq`} text={`codeq ${words} ${id}${tenantFlags()}`} />
      ))}
    </CommandPanel>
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
      runsTasks: true,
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

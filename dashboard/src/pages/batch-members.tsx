/** The members of a batch as a table, the failed ones first. */
import type { JSX } from "preact";

import { permissionFor } from "../access";
import {
  FAILURES,
  type Member,
  type MemberPage,
  countIn,
  hasFailed,
  isSettled,
  readMembers,
  readPreviews,
  relationsText,
  sizeOf,
} from "../batch";
import { capital, limitText, plural } from "../format";
import { errorText } from "../life";
import { useResource } from "../resource";
import { to } from "../router";
import type { Batch } from "../types";
import { Empty, Failed, Panel, Table } from "../ui/basics";
import { JsonPreview } from "../ui/json";
import { Pager, StateTabs } from "../ui/list";
import { MemberBadge, MemberDuration, MemberName, placeOf } from "./batch-member";
import { Repairs } from "./batch-repairs";

const STATES = [...FAILURES, "ACTIVE", "WAITING", "COMPLETED", "CANCELLED"];
const FAILURES_EVERY_MS = 4000;

interface Props {
  batch: Batch;
  page: MemberPage;
  /** Empty for all. */
  state: string;
  reload: () => void;
}

export function Members({ batch, page, state, reload }: Props): JSX.Element {
  const { batchId, counts } = batch;
  const failures = counts.failed + counts.dead;
  const looksAhead = !page.isWhole && page.query.cursor === undefined && state === "" && failures > 0;
  const ahead = useResource(
    String(looksAhead),
    async (signal) => (looksAhead ? readMembers(batch, { state: FAILURES }, signal) : undefined),
    looksAhead ? FAILURES_EVERY_MS : Infinity,
  );
  const last = page.members.at(-1)?.number ?? -1;
  const later = looksAhead ? ahead.value?.members.filter((member) => member.number > last) : undefined;
  const members = [...page.members, ...(later ?? [])];
  const rows = members
    .filter((member) => state === "" || member.state === state)
    .sort((one, other) => Number(hasFailed(other)) - Number(hasFailed(one)));
  const unlisted = looksAhead && ahead.value?.nextCursor !== undefined ? failures - rows.filter(hasFailed).length : 0;
  const previews = usePreviews(batchId, page);
  const tabs = STATES.map((one) => ({ state: one, text: capital(one.toLowerCase()), total: countIn(batch, one) }));
  const columns = [
    { name: "Task" },
    { name: "State" },
    { name: "Duration", class: "number wide-only" },
    { name: "Details", class: "wide-only" },
    ...(isSettled(batch) ? [] : [{ name: <span class="hidden">Actions</span> }]),
  ];
  const reloadAll = (): void => {
    reload();
    ahead.reload();
  };
  return (
    <Panel title="Tasks" aside={<a href={to(["tasks"], { batchId })}>Search its tasks</a>}>
      <StateTabs
        tabs={[
          { state: "", text: "All", total: sizeOf(batch) },
          ...tabs.filter((tab) => tab.total > 0 || tab.state === state),
        ]}
        chosen={[state]}
      />
      {ahead.problem !== undefined && <Failed problem={ahead.problem} retry={ahead.reload} />}
      {rows.length === 0 ? (
        <Empty icon="tasks" title="No tasks" />
      ) : (
        <Table label="Tasks" columns={columns} class="members">
          {rows.map((member) => {
            const [remark, relations] = [remarkOf(member), relationsText(member, members)];
            return (
              <tr key={member.number}>
                <th scope="row" class="what">
                  <MemberName member={member} /> <small>{placeOf(member)}</small>
                  <JsonPreview start={member.task?.payloadPreview ?? previews?.get(member.number)} />
                  <small class="remark narrow-only">{remark}</small>
                </th>
                <td>
                  <MemberBadge member={member} />
                  {member.reruns !== undefined && <small class="under">{plural(member.reruns, "rerun")}</small>}
                </td>
                <td class="number wide-only">
                  <MemberDuration member={member} />
                </td>
                <td class="wide-only details">
                  <span data-tip={remark}>{remark}</span>
                  <small data-tip={relations}>{relations}</small>
                </td>
                {!isSettled(batch) && (
                  <td class="small">
                    <Repairs member={member} reload={reloadAll} />
                  </td>
                )}
              </tr>
            );
          })}
        </Table>
      )}
      {unlisted > 0 && <p class="pager">The tabs list {plural(unlisted, "further failure")}.</p>}
      <Pager next={page.nextCursor} shown={rows.length} what="tasks" />
    </Panel>
  );
}

/** A waiting member has no task with a preview. */
function usePreviews(id: string, { query, members }: MemberPage): Map<number, string | undefined> | undefined {
  const last = members.findLast((member) => member.state === "WAITING")?.number;
  return useResource(
    JSON.stringify([query, last]),
    async (signal) =>
      last !== undefined && permissionFor("viewPayloads").allowed ? readPreviews(id, query, signal) : undefined,
    Infinity,
  ).value;
}

/** Its error, or what else keeps it from completing. */
function remarkOf({ state, heldBy, outdated, task, error }: Member): string {
  if (heldBy !== undefined) return `Waits for room: ${limitText(heldBy)}`;
  if (outdated === true)
    return `Its inputs have changed. ${state === "ACTIVE" ? "It will run again" : "Rerun or skip it"}`;
  return errorText(task?.errorSummary ?? task?.error ?? error ?? task?.lastError ?? "");
}

/** The place of a task in its batch: the tasks on which it depends, and those that depend on it. */
import type { JSX } from "preact";

import { MEMBERS_MAX, type Member, readBatch, readMembers, sizeOf } from "../batch";
import { count, referenceIn, shortId } from "../format";
import { dependentsOf } from "../graph";
import { useResource } from "../resource";
import { to } from "../router";
import type { Dependency, Task, Waiting } from "../types";
import { Fact, Facts, Failed, Panel } from "../ui/basics";
import { MemberBadge, MemberName, placeOf } from "./batch-member";
import { BatchBadge } from "./batch-table";

const EVERY_MS = 4000;

export function TaskBatch({ task, id }: { task: Task; id: string }): JSX.Element {
  const found = useResource(
    id,
    async (signal) => {
      const batch = await readBatch(id, signal);
      const page = sizeOf(batch) <= MEMBERS_MAX ? await readMembers(batch, {}, signal) : undefined;
      return { batch, members: page?.isWhole === true ? page.members : undefined };
    },
    EVERY_MS,
  );
  const isGone = found.problem?.code === "batch_not_found";
  const { batch, members } = (isGone ? undefined : found.value) ?? {};
  const own = members?.find((member) => member.taskId === task.id || member.number === referenceIn(task.id)?.number);
  const parent = members?.find((member) => member.number === own?.parent);
  const callback = batch?.called.find((called) => called.taskId === task.id);
  return (
    <Panel title="Batch" aside={batch !== undefined && <BatchBadge batch={batch} />}>
      <div class="body">
        {found.problem !== undefined && !isGone && <Failed problem={found.problem} retry={found.reload} />}
        <Facts>
          <Fact name={callback === undefined ? "Part of" : `Callback (${callback.when}) of`}>
            {isGone ? (
              <>
                <code class="long">{id}</code> <small>no longer kept</small>
              </>
            ) : (
              <a class="long" href={to(["batches", id])}>
                {batch?.name ?? id}
              </a>
            )}
            {batch !== undefined && (
              <small class="under">
                {count(batch.counts.completed)} of {count(sizeOf(batch))} completed
              </small>
            )}
          </Fact>
          {task.parentTaskId !== undefined && (
            <Fact name="Added by">
              {parent === undefined ? (
                <a href={to(["tasks", task.parentTaskId])}>{shortId(task.parentTaskId)}</a>
              ) : (
                <MemberName member={parent} />
              )}
            </Fact>
          )}
          {own !== undefined && members !== undefined ? (
            <Neighbours own={own} members={members} />
          ) : (
            <>
              {task.waiting !== undefined && <Awaited waiting={task.waiting} />}
              {task.dependsOn !== undefined && <Inputs dependencies={task.dependsOn} />}
              {batch !== undefined && members === undefined && callback === undefined && (
                <Fact name="Needed by">
                  <span class="none">Shown for batches of up to {MEMBERS_MAX} tasks</span>
                </Fact>
              )}
            </>
          )}
        </Facts>
      </div>
    </Panel>
  );
}

/** Both directions, with their present states, from all members of a small batch. */
function Neighbours({ own, members }: { own: Member; members: readonly Member[] }): JSX.Element {
  const before = members.filter((member) => own.dependsOn?.includes(member.number) === true);
  const after = dependentsOf(own, members);
  const item = (member: Member): JSX.Element => (
    <li key={member.number}>
      <MemberName member={member} /> <MemberBadge member={member} />
      {member.task === undefined && member.state !== "WAITING" && <small>{placeOf(member)}</small>}
    </li>
  );
  return (
    <>
      {own.name !== undefined && (
        <Fact name="Task name">
          <span class="long">{own.name}</span>
        </Fact>
      )}
      {(before.length > 0 || own.dependsOnAll === true) && (
        <Fact name="Depends on">
          <ul class="related" aria-label="Depends on">
            {own.dependsOnAll === true && <li>All other tasks</li>}
            {before.map(item)}
          </ul>
        </Fact>
      )}
      {after.length > 0 && (
        <Fact name="Needed by">
          <ul class="related" aria-label="Needed by">
            {after.map(item)}
          </ul>
        </Fact>
      )}
    </>
  );
}

/** The dependencies as the task has them, with their states when it started. */
function Inputs({ dependencies }: { dependencies: readonly Dependency[] }): JSX.Element {
  return (
    <Fact name="Depends on">
      <ul class="related" aria-label="Depends on">
        {dependencies.map(({ name, taskId, childBatchId, state, skipped, error }) => (
          <li key={name}>
            {childBatchId !== undefined ? (
              <a href={to(["batches", childBatchId])}>{name || "Child batch"}</a>
            ) : taskId === "" ? (
              <span>{name}</span>
            ) : (
              <a href={to(["tasks", taskId])}>{name || shortId(taskId)}</a>
            )}{" "}
            <MemberBadge member={{ state: state ?? "COMPLETED", skipped }} />
            {error !== undefined && <small class="remark">{error}</small>}
          </li>
        ))}
      </ul>
    </Fact>
  );
}

/** The dependencies of a waiting task, which knows only their references. */
function Awaited({ waiting: { dependsOn = [], dependsOnAll = false } }: { waiting: Waiting }): JSX.Element | null {
  if (dependsOn.length === 0 && !dependsOnAll) return null;
  return (
    <Fact name="Depends on">
      <ul class="related" aria-label="Depends on">
        {dependsOnAll && <li>All other tasks</li>}
        {dependsOn.map((reference) => (
          <li key={reference}>
            <a href={to(["tasks", reference])}>{shortId(reference)}</a>
          </li>
        ))}
      </ul>
    </Fact>
  );
}

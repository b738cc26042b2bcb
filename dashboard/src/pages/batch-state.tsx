/** How far a batch is, what holds it up, and what became of its callbacks. */
import type { JSX } from "preact";

import { type Member, isSettled, nameOf, sizeOf } from "../batch";
import { count, duration, limitText, plural } from "../format";
import { to } from "../router";
import type { Batch, BatchCallbackState, BatchCounts } from "../types";
import { MemberBadge } from "./batch-member";
import { Shares, statesOf } from "./batch-table";

export function BatchState({ batch, members }: { batch: Batch; members: readonly Member[] }): JSX.Element {
  const { counts, createdAt, finishedAt, heldBy, childrenRefused } = batch;
  return (
    <>
      <section class="panel story" aria-label="State">
        <p>
          <b>
            {count(counts.completed)} of {plural(sizeOf(batch), "task")} completed.
          </b>{" "}
          {outlookOf(batch)}
          {finishedAt !== undefined && ` It ended after ${duration(Date.parse(finishedAt) - Date.parse(createdAt))}.`}
        </p>
        <Shares batch={batch} />
        <Counts batch={batch} />
        <Callbacks batch={batch} />
      </section>
      {heldBy !== undefined && (
        <div class="notice warn">
          <div>
            {heldBy.map(({ command, limit, tasks }) => (
              <p key={`${command} ${limit}`}>
                {plural(tasks, "task waits", "tasks wait")} for room in <a href={to(["queues", command])}>{command}</a>:{" "}
                {limitText(limit)}.
              </p>
            ))}
          </div>
        </div>
      )}
      {childrenRefused !== undefined && (
        <div class="notice warn">
          <p>
            Its tasks cannot add children now: {limitText(childrenRefused)}. <a href={to(["usage"])}>Open the usage</a>
          </p>
        </div>
      )}
      {!isSettled(batch) && <Lost members={members} />}
    </>
  );
}

function Callbacks({ batch }: { batch: Batch }): JSX.Element | null {
  // A batch that has not changed since version 0.4 knows only which callbacks it has started.
  const callbacks: (Partial<BatchCallbackState> & { when: string })[] = batch.callbacks ?? batch.called;
  if (callbacks.length === 0) return null;
  return (
    <ul class="related callbacks" aria-label="Callbacks">
      {callbacks.map(({ when, command, state, taskId }) => (
        <li key={when}>
          {taskId === undefined ? (
            <span>Callback “{when}”</span>
          ) : (
            <a href={to(["tasks", taskId])}>Callback “{when}”</a>
          )}{" "}
          <small>{command}</small>{" "}
          {state === "WAITING" && when !== "ended" && isSettled(batch) ? (
            <span class="badge">Not called</span>
          ) : (
            state !== undefined && <MemberBadge member={{ state }} />
          )}
        </li>
      ))}
    </ul>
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

/** Only the batch knows which of its tasks are skipped, so the list of tasks cannot show them. */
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
            {state === "skipped" ? text : <a href={listOf(state)}>{text}</a>}
          </li>
        );
      })}
    </ul>
  );
}

const LOST_NAMED = 3;

/** Says which members can never complete, because their tasks were deleted. */
function Lost({ members }: { members: readonly Member[] }): JSX.Element | null {
  const lost = members.filter((member) => member.isDeleted && member.state !== "COMPLETED" && member.skipped !== true);
  if (lost.length === 0) return null;
  const more = lost.length > LOST_NAMED ? ` and ${lost.length - LOST_NAMED} more` : "";
  return (
    <p class="notice warn long">
      {lost.length === 1 ? "A task that did not complete was" : "Tasks that did not complete were"} deleted and cannot
      be redriven: {lost.slice(0, LOST_NAMED).map(nameOf).join(", ")}
      {more}. Skip {lost.length === 1 ? "it" : "them"} to continue the batch.
    </p>
  );
}

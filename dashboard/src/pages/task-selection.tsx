/** Actions on the ticked tasks of a list, or on all that match its filter. */
import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import type { Chosen } from "../filters";
import { plural } from "../format";
import { problemOf, request } from "../http";
import type { State } from "../names";
import type { Task } from "../types";
import { Button } from "../ui/basics";
import { notify } from "../ui/notices";
import { cancelTasks, deleteDead, deleteWaiting, redriveDead } from "./bulk-actions";

interface SelectionProps {
  tasks: readonly Task[];
  /** The whole page is selected, and there are further pages. */
  hasMore: boolean;
  chosen: Chosen;
  clear: () => void;
  reload: () => void;
}

export function SelectionBar({ tasks, hasMore, chosen, clear, reload }: SelectionProps): JSX.Element {
  const state = chosen.state?.length === 1 ? (chosen.state[0] ?? "") : "";
  const [wantsAll, setAll] = useState(false);
  // An unticked task ends the selection of all that match, and ticking it again does not bring it back.
  const isAll = wantsAll && hasMore;
  useLayoutEffect(() => setAll(false), [hasMore]);
  const filter: Chosen = isAll ? chosen : { ids: tasks.map((task) => task.id) };
  const what = isAll ? "all matching tasks" : plural(tasks.length, "selected task");
  const queues = new Set(tasks.map((task) => task.command));
  const [queue = ""] = queues;
  // Without a filter for the state, other pages can hold tasks in other states.
  const are = (...states: readonly State[]): boolean =>
    isAll ? states.some((one) => one === state) : tasks.every((task) => states.includes(task.state));
  const isOneQueue = isAll ? chosen.command?.length === 1 : queues.size === 1;
  const isDead = are("DEAD");
  const act = (open: () => void) => () => {
    open();
    clear();
  };
  return (
    <div class="selection" role="region" aria-label="Selected tasks">
      <p>
        <b>{isAll ? "All matching tasks" : `${tasks.length} selected`}</b>
        {hasMore && !isAll && (
          <Button kind="quiet" onClick={() => setAll(true)}>
            Select all that match the filter
          </Button>
        )}
      </p>
      {isDead ? (
        <Button icon="retry" needs="operate" onClick={act(() => redriveDead(what, filter))}>
          Redrive
        </Button>
      ) : (
        <Button
          icon="retry"
          needs="operate"
          why={
            isAll
              ? "Only dead letters can be retried all at once"
              : are("DELAYED", "FAILED", "CANCELLED", "DEAD")
                ? undefined
                : "Select only delayed, failed, dead or cancelled tasks"
          }
          onClick={() => retryEach(tasks).then(clear).then(reload)}
        >
          Retry now
        </Button>
      )}
      <Button
        icon="cancelled"
        needs="operate"
        why={
          are("READY", "DELAYED", "LEASED") || (isAll && state === "") ? undefined : "Ended tasks cannot be cancelled"
        }
        onClick={act(() => cancelTasks(what, filter))}
      >
        Cancel
      </Button>
      <Button
        icon="trash"
        needs="delete"
        why={
          isDead || (isOneQueue && are("READY", "DELAYED"))
            ? undefined
            : "Select only dead letters, or only waiting tasks of one queue"
        }
        onClick={act(() => (isDead ? deleteDead(what, filter) : deleteWaiting(what, queue, filter)))}
      >
        Delete
      </Button>
      <Button kind="quiet" icon="close" label="Clear the selection" onClick={clear} />
    </div>
  );
}

/** Retries tasks one by one: only dead letters have an operation for many. */
async function retryEach(tasks: readonly Task[]): Promise<void> {
  let done = 0;
  let reason = "";
  for (const task of tasks) {
    try {
      await retry(task);
      done += 1;
    } catch (error) {
      reason = problemOf(error).detail;
    }
  }
  notify(
    `${plural(done, "task")} will run again${done < tasks.length ? `, ${tasks.length - done} not: ${reason}` : ""}`,
    done === tasks.length ? "good" : "bad",
  );
}

/** Lets a task run now: again if it has ended, earlier if it waits. */
export async function retry(task: Task): Promise<void> {
  if (task.state === "DELAYED") await request("PATCH", `v1/codeq/tasks/${task.id}`, { body: { delaySeconds: 0 } });
  else await request("POST", `v1/codeq/tasks/${task.id}/redrive`, { body: {} });
}

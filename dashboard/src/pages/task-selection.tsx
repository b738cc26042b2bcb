/** Actions on the ticked tasks of a list, or on all that match its filter. */
import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import type { Chosen } from "../filters";
import { plural, statesText } from "../format";
import { problemOf, request } from "../http";
import type { State } from "../names";
import type { Task } from "../types";
import { Button } from "../ui/basics";
import { notify } from "../ui/notices";
import { UNFINISHED, cancelTasks, deleteDead, deleteWaiting, redriveTasks, runDelayed } from "./bulk-actions";

interface SelectionProps {
  tasks: readonly Task[];
  isWholePage: boolean;
  chosen: Chosen;
  selectPage: () => void;
  clear: () => void;
  reload: () => void;
}

export function SelectionBar({ tasks, isWholePage, chosen, selectPage, clear, reload }: SelectionProps): JSX.Element {
  const state = chosen.state?.length === 1 ? (chosen.state[0] ?? "") : "";
  const [wantsAll, setAll] = useState(false);
  // An unticked task ends the selection of all that match, and ticking it again does not bring it back.
  const isAll = wantsAll && isWholePage;
  useLayoutEffect(() => setAll((before) => before && isWholePage), [isWholePage]);
  const filter: Chosen = isAll ? chosen : { ids: tasks.map((task) => task.id) };
  const what = isAll ? "all matching tasks" : plural(tasks.length, "selected task");
  const queues = new Set(tasks.map((task) => task.command));
  const [queue = ""] = queues;
  // Without a filter for the state, other pages can hold tasks in other states.
  const are = (...states: readonly State[]): boolean =>
    isAll ? states.some((one) => one === state) : tasks.every((task) => states.includes(task.state));
  const isOneQueue = isAll ? chosen.command?.length === 1 : queues.size === 1;
  const isDead = are("DEAD");
  /** The selected ones among `states`. A list of all states has `otherwise`. */
  const among = (states: readonly State[], otherwise = states): readonly State[] =>
    isAll && chosen.state === undefined
      ? otherwise
      : states.filter((one) => (isAll ? chosen.state?.includes(one) : tasks.some((task) => task.state === one)));
  // Most tasks are cancelled on purpose, so they run again only if the user has chosen them.
  const ended = among(["DEAD", "FAILED", "CANCELLED"], ["DEAD", "FAILED"]);
  const unfinished = among(UNFINISHED);
  const partText = (states: readonly State[]): string =>
    are(...states) ? what : `the ${statesText(states)} ones of ${what}`;
  const act = (open: () => void) => () => {
    open();
    clear();
  };
  return (
    <div class="selection" role="region" aria-label="Selected tasks">
      <p>
        <b>{isAll ? "All matching tasks" : `${tasks.length} selected`}</b>
        {!isAll && (
          <Button
            kind="quiet"
            onClick={() => {
              selectPage();
              setAll(true);
            }}
          >
            Select all that match the filter
          </Button>
        )}
      </p>
      <Button
        icon="retry"
        needs="operate"
        why={ended.length > 0 ? undefined : "Select dead, failed or cancelled tasks"}
        onClick={act(() => redriveTasks(partText(ended), filter, ended))}
      >
        Redrive
      </Button>
      <Button
        icon="play"
        needs={isAll ? "operate" : "produce"}
        why={among(["DELAYED"]).length > 0 ? undefined : "Select delayed tasks"}
        onClick={
          isAll
            ? act(() => runDelayed(filter))
            : () =>
                runEach(tasks.filter((task) => task.state === "DELAYED"))
                  .then(clear)
                  .then(reload)
        }
      >
        Run now
      </Button>
      <Button
        icon="cancelled"
        needs="operate"
        why={unfinished.length > 0 ? undefined : "Ended tasks cannot be cancelled"}
        onClick={act(() => cancelTasks(isAll ? what : partText(unfinished), filter))}
      >
        Cancel
      </Button>
      <Button
        icon="trash"
        needs="delete"
        why={
          isDead || (isOneQueue && are("READY", "DELAYED"))
            ? undefined
            : "Select only dead letters, or only ready and delayed tasks of one queue"
        }
        onClick={act(() => (isDead ? deleteDead(what, filter) : deleteWaiting(what, queue, filter)))}
      >
        Delete
      </Button>
      <Button kind="quiet" icon="close" label="Clear the selection" onClick={clear} />
    </div>
  );
}

/** The tasks of one page need no operation. */
async function runEach(tasks: readonly Task[]): Promise<void> {
  let done = 0;
  let reason = "";
  for (const task of tasks) {
    try {
      await runNow(task);
      done += 1;
    } catch (error) {
      reason = problemOf(error).detail;
    }
  }
  notify(
    `${plural(done, "delayed task")} will run now${done < tasks.length ? `, ${tasks.length - done} not: ${reason}` : ""}`,
    done === tasks.length ? "good" : "bad",
  );
}

/** Ends the delay of a task. */
export async function runNow(task: Task): Promise<void> {
  await request("PATCH", `v1/codeq/tasks/${task.id}`, { body: { delaySeconds: 0 } });
}

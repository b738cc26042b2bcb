/** The operations on many tasks that the API has. */
import { type Chosen, bodyOf, flagsOf } from "../filters";
import { quoted } from "../ui/basics";
import { type Bulk, openBulk } from "../ui/bulk";

/** Operations on dead letters know the state, and do not accept it as a filter. */
function without(filter: Chosen, ...names: readonly string[]): Chosen {
  return Object.fromEntries(Object.entries(filter).filter(([name]) => !names.includes(name)));
}

/** `what` completes the title, as in "Redrive 3 selected tasks". */
export function redriveTasks(what: string, filter: Chosen, states: readonly string[], error?: string): void {
  openBulk({
    title: `Redrive ${what}`,
    error,
    action: "Redrive",
    done: "redriven",
    ...retryOf(filter, states),
    hasAttempts: true,
    runsTasks: true,
  });
}

export function runDelayed(filter: Chosen): void {
  openBulk({
    title: "Run all matching delayed tasks now",
    action: "Run",
    done: "made ready",
    ...retryOf(filter, ["DELAYED"]),
    runsTasks: true,
  });
}

function retryOf(filter: Chosen, states: readonly string[]): Pick<Bulk, "path" | "body" | "command"> {
  const rest = without(filter, "state");
  const body = { filter: bodyOf(rest) };
  if (states.join() === "DEAD")
    return { path: "v1/codeq/dlq/redrive", body, command: `codeq dlq redrive${flagsOf(rest)}` };
  const command = `codeq task retry-many${flagsOf({ ...rest, state: [...states] })}`;
  return { path: "v1/codeq/tasks/retry", body: { ...body, states }, command };
}

export function deleteDead(what: string, filter: Chosen): void {
  const dead = without(filter, "state");
  const isAll = Object.keys(dead).length === 0;
  openBulk({
    title: `Delete ${what}`,
    action: "Delete",
    done: "deleted",
    path: "v1/codeq/dlq/purge",
    body: isAll ? { all: true } : { filter: bodyOf(dead) },
    command: `codeq dlq purge --yes${isAll ? " --all" : flagsOf(dead)}`,
    confirm: "purge",
  });
}

/** The states of the tasks that can be cancelled. */
export const UNFINISHED = ["WAITING", "DELAYED", "READY", "LEASED"] as const;

export function cancelTasks(what: string, chosen: Chosen): void {
  // The server requires a condition.
  const filter = Object.keys(chosen).length === 0 ? { state: [...UNFINISHED] } : chosen;
  openBulk({
    title: `Cancel ${what}`,
    action: "Cancel",
    done: "cancelled",
    path: "v1/codeq/tasks/cancel",
    body: { filter: bodyOf(filter) },
    command: `codeq task cancel-many${flagsOf(filter)}`,
    hasReason: true,
  });
}

/** Deletes tasks of one queue that no worker has. */
export function deleteWaiting(what: string, queue: string, filter: Chosen): void {
  const rest = without(filter, "command", "state");
  const states = filter.state;
  openBulk({
    title: `Delete ${what}`,
    action: "Delete",
    done: "deleted",
    path: `v1/codeq/queues/${encodeURIComponent(queue)}/purge`,
    body: { filter: bodyOf(rest), ...(states === undefined ? {} : { states }) },
    command: `codeq queue purge ${quoted(queue)} --yes${flagsOf(states === undefined ? rest : { state: states, ...rest })}`,
    confirm: queue,
  });
}

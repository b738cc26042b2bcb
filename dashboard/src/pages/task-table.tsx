/** Tasks as a table: what they are, where they stand, and what happens next. */
import type { JSX } from "preact";

import { isAllTenants } from "../access";
import { shortId } from "../format";
import { errorText, waitingText } from "../life";
import { now } from "../live";
import { inTenant, to } from "../router";
import type { Task } from "../types";
import { Region, StateBadge, Time } from "../ui/basics";
import { JsonPreview } from "../ui/json";

export interface Selection {
  ids: ReadonlySet<string>;
  set: (ids: ReadonlySet<string>) => void;
}

/** A task that waits in its batch has no id, so no action on many tasks applies to it. */
export const hasStarted = (task: Task): boolean => task.state !== "WAITING";

export function TaskTable(props: {
  tasks: readonly Task[];
  label: string;
  isOneQueue?: boolean;
  /** Shows when the tasks ended instead of when they were created. */
  isByEnd?: boolean;
  selection?: Selection;
}): JSX.Element {
  const { tasks, selection } = props;
  const started = tasks.filter(hasStarted);
  const isAll = selection !== undefined && started.length > 0 && started.every((task) => selection.ids.has(task.id));
  const isSome = selection !== undefined && !isAll && tasks.some((task) => selection.ids.has(task.id));
  return (
    <Region label={props.label}>
      <table class="tasks">
        <thead>
          <tr>
            {selection !== undefined && (
              <th scope="col" class="pick">
                <label>
                  <input
                    type="checkbox"
                    aria-label="Select all tasks of this page"
                    checked={isAll}
                    disabled={started.length === 0}
                    indeterminate={isSome}
                    onChange={() => selection.set(new Set(isAll ? [] : started.map((task) => task.id)))}
                  />
                </label>
              </th>
            )}
            <th scope="col">Task</th>
            {isAllTenants() && <th scope="col">Tenant</th>}
            <th scope="col">State</th>
            <th scope="col" class="wide-only">
              Details
            </th>
            <th scope="col" class="number wide-only">
              Attempts
            </th>
            <th scope="col" class="number wide-only">
              Priority
            </th>
            <th scope="col" class="number wide-only">
              {props.isByEnd === true ? "Ended" : "Created"}
            </th>
          </tr>
        </thead>
        <tbody>
          {tasks.map((task) => (
            <Row
              key={task.id}
              task={task}
              isOneQueue={props.isOneQueue === true}
              time={props.isByEnd === true ? task.finishedAt : task.createdAt}
              selection={selection}
            />
          ))}
        </tbody>
      </table>
    </Region>
  );
}

function Row({
  task,
  isOneQueue,
  time,
  selection,
}: {
  task: Task;
  isOneQueue: boolean;
  time: string | undefined;
  selection: Selection | undefined;
}): JSX.Element {
  const isSelected = selection?.ids.has(task.id) === true;
  const toggle = (): void => {
    const ids = new Set(selection?.ids);
    if (!ids.delete(task.id)) ids.add(task.id);
    selection?.set(ids);
  };
  return (
    <tr class={isSelected ? "selected" : ""}>
      {selection !== undefined && (
        <td class="pick">
          <label data-tip={hasStarted(task) ? undefined : "It waits in its batch. Open it to skip it"}>
            <input
              type="checkbox"
              disabled={!hasStarted(task)}
              aria-label={`Select task ${shortId(task.id)}`}
              checked={isSelected}
              onChange={toggle}
            />
          </label>
        </td>
      )}
      <th scope="row" class="what">
        <a href={to(["tasks", task.id], { tenant: isAllTenants() ? task.tenantId : undefined })} data-tip={task.id}>
          {!isOneQueue && <b>{task.command}</b>} <code class="long">{task.waiting?.name ?? shortId(task.id)}</code>
        </a>
        {task.payloadPreview !== undefined && <JsonPreview start={task.payloadPreview} />}
        {task.labels !== undefined && (
          <span class="preview">
            {Object.entries(task.labels)
              .map((label) => label.join(":"))
              .join("  ")}
          </span>
        )}
      </th>
      {isAllTenants() && (
        <td>
          <a href={inTenant(task.tenantId)}>{task.tenantId}</a>
        </td>
      )}
      <td>
        <StateBadge task={task} />
      </td>
      <td class="wide-only details">
        <Details task={task} />
      </td>
      <td class="number wide-only">
        {task.attempts ?? 0} {task.maxAttempts > 0 && <small>of {task.maxAttempts}</small>}
      </td>
      <td class="number wide-only">{(task.priority ?? 0) === 0 ? <span class="zero">0</span> : task.priority}</td>
      <td class="number wide-only">
        <Time at={time} />
      </td>
    </tr>
  );
}

/** What matters most in the state of the task. */
function Details({ task }: { task: Task }): JSX.Element | null {
  const text = task.errorSummary ?? task.error ?? task.lastError;
  const error = text === undefined ? undefined : errorText(text);
  if (task.state === "WAITING") return <span data-tip={waitingText(task.waiting)}>{waitingText(task.waiting)}</span>;
  if (task.state === "LEASED") {
    const { progress, progressText = "" } = task;
    return (
      <span data-tip={progressText}>
        {task.instance === undefined ? `by ${task.workerId ?? ""}` : `on ${task.instance}`}
        {progress !== undefined && (
          <small>
            {" "}
            {progress} % {progressText}
          </small>
        )}
      </span>
    );
  }
  if (task.state === "DELAYED") {
    return (
      <span data-tip={error}>
        {task.runAt !== undefined && Date.parse(task.runAt) < now.value ? "due now" : <Time at={task.runAt} />}
        {error !== undefined && <small> {error}</small>}
      </span>
    );
  }
  if (task.state === "COMPLETED")
    return (
      <small>
        ended <Time at={task.finishedAt} />
      </small>
    );
  return error === undefined ? null : <span data-tip={error}>{error}</span>;
}

/** Worker processes as a table, for the page of all workers and for the page of a queue. */
import type { JSX } from "preact";

import { count, plural, shortId } from "../format";
import { read, request } from "../http";
import { now } from "../live";
import { type Activity, type Process, activityOf, nameOf } from "../processes";
import { useResource } from "../resource";
import { to } from "../router";
import type { Task, TaskPage } from "../types";
import { Badge, Button, Quantity, Table, Time, quoted, tenantFlags } from "../ui/basics";
import { ActionDialog, openDialog } from "../ui/dialog";

const QUEUES_SHOWN = 3;
const TASKS_SHOWN = 3;
/** Leased tasks that the table reads. A process whose tasks are not among them shows their number. */
const TASKS_READ = 200;
const EVERY_MS = 3000;

const COLUMNS = [
  { name: "Process" },
  { name: "State", class: "wide-only" },
  { name: "Queues", class: "wide-only" },
  { name: "Slots in use", class: "number" },
  { name: "Runs now", class: "wide-only" },
  { name: "Last seen", class: "number wide-only" },
  { name: "Nodes", class: "roomy-only" },
  { name: <span class="hidden">Actions</span> },
];

const ACTIVITIES: Record<Activity, { word: string; tone: string; tip?: string }> = {
  busy: { word: "Busy", tone: "leased" },
  idle: { word: "Idle", tone: "ready" },
  draining: { word: "Draining", tone: "warn", tip: "It finishes its tasks and receives no others" },
  drained: { word: "Drained", tone: "cancelled", tip: "It holds no task and receives none" },
  silent: { word: "Silent", tone: "cancelled", tip: "It has sent no request for a minute, and has probably exited" },
};

export function WorkerTable({ processes, reload }: { processes: readonly Process[]; reload: () => void }): JSX.Element {
  const workerId = [...new Set(processes.filter((process) => process.tasks > 0).map((process) => process.workerId))];
  const leased = useResource(
    workerId.join(),
    async (signal) =>
      workerId.length === 0
        ? []
        : (await read<TaskPage>("v1/codeq/tasks", { state: "LEASED", workerId, limit: TASKS_READ }, signal)).value
            .tasks,
    EVERY_MS,
  );
  return (
    <Table label="Workers" class="processes" columns={COLUMNS}>
      {processes.map((process) => (
        <Row
          key={`${process.workerId} ${process.instance ?? ""}`}
          process={process}
          tasks={
            leased.value?.filter((task) => task.workerId === process.workerId && task.instance === process.instance) ??
            []
          }
          reload={reload}
        />
      ))}
    </Table>
  );
}

function Row({ process, tasks, reload }: { process: Process; tasks: Task[]; reload: () => void }): JSX.Element {
  const { word, tone, tip } = ACTIVITIES[activityOf(process, now.value)];
  const state = (
    <Badge tone={tone} tip={tip}>
      {word}
    </Badge>
  );
  const { host, instance, workerId, agent, slots } = process;
  return (
    <tr>
      <th scope="row" class="name">
        {nameOf(process)}
        <small class="under">
          {host !== undefined && `host ${host}, `}
          {instance === undefined ? "names no process" : `worker ${workerId}`}
        </small>
        <small class="under">{agent ?? "unknown client"}</small>
        <div class="narrow-only">
          <small class="under">
            <Queues commands={process.commands} />
          </small>
          {state}
          <Running process={process} tasks={tasks} />
        </div>
      </th>
      <td class="wide-only">{state}</td>
      <td class="wide-only long">
        <Queues commands={process.commands} />
      </td>
      <td class="number">
        <Quantity value={process.tasks} />
        {slots !== undefined && <small> of {count(slots)}</small>}
      </td>
      <td class="wide-only">
        <Running process={process} tasks={tasks} />
      </td>
      <td class="number wide-only">
        <Time at={process.lastSeenAt} />
      </td>
      <td class="roomy-only">{process.nodes?.join(", ")}</td>
      <td class="number small">
        <Button needs="administer" why={whyNoDrain(process)} onClick={() => drain(process, reload)}>
          Drain
        </Button>
      </td>
    </tr>
  );
}

function Queues({ commands }: { commands: readonly string[] }): JSX.Element {
  return (
    <span class="links">
      {commands.slice(0, QUEUES_SHOWN).map((command) => (
        <a key={command} href={to(["queues", command])}>
          {command}
        </a>
      ))}
      {commands.length > QUEUES_SHOWN && (
        <small data-tip={commands.join("\n")} tabIndex={0}>
          and {commands.length - QUEUES_SHOWN} more
        </small>
      )}
    </span>
  );
}

/** Some of the tasks that a process holds, and the way to all of them. */
function Running({ process, tasks }: { process: Process; tasks: readonly Task[] }): JSX.Element {
  const shown = tasks.slice(0, Math.min(TASKS_SHOWN, process.tasks));
  const others = process.tasks - shown.length;
  const { instance, workerId } = process;
  return (
    <ul class="running">
      {shown.map((task) => (
        <li key={task.id}>
          <a href={to(["tasks", task.id])}>
            {task.command} <code>{shortId(task.id)}</code>
          </a>
          {task.progress !== undefined && <small data-tip={task.progressText}> {task.progress} %</small>}
        </li>
      ))}
      {others > 0 && (
        <li>
          <a href={to(["tasks"], instance === undefined ? { workerId } : { instance })}>
            {plural(others, shown.length === 0 ? "task" : "more task")}
          </a>
        </li>
      )}
    </ul>
  );
}

function whyNoDrain({ draining, canDrain }: Process): string | undefined {
  if (draining === true) return "It is draining or has drained";
  return canDrain === true ? undefined : "Its client cannot drain. Stop it with a signal, or update its SDK";
}

function drain(process: Process, then: () => void): void {
  const name = nameOf(process);
  openDialog(() => (
    <ActionDialog
      title={`Drain ${name}`}
      action="Drain"
      command={`codeq worker drain ${quoted(name)}${tenantFlags()}`}
      act={async () => {
        await request("POST", `v1/codeq/workers/${encodeURIComponent(name)}/drain`);
        then();
        return `${name} receives no more tasks`;
      }}
    >
      <p>
        The process receives no more tasks, finishes those that it runs, and exits. This cannot be undone, but a process
        that starts again receives tasks.
      </p>
    </ActionDialog>
  ));
}

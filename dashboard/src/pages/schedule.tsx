/** One schedule: when it runs next, and what became of its last runs. */
import type { JSX } from "preact";

import { previewQuery } from "../access";
import { count, exact, wallTime } from "../format";
import { problemOf, read } from "../http";
import { memberText } from "../json";
import { to } from "../router";
import { useResource } from "../resource";
import type { Batch, NextRun, Schedule, TaskPage } from "../types";
import {
  Badge,
  Button,
  Command,
  Empty,
  Fact,
  Facts,
  Failed,
  Loading,
  Panel,
  Table,
  Time,
  tenantFlags,
  quoted,
} from "../ui/basics";
import { JsonText } from "../ui/json";
import { whenText } from "../when";
import { BatchTable } from "./batch-table";
import { deleteSchedule, editSchedule, pauseOrResumeSchedule, routeOf, runSchedule } from "./schedule-actions";
import { TaskTable } from "./task-table";

const EVERY_MS = 4000;
const LATEST = 10;

const MISSED = {
  once: "One task, for the latest run",
  all: "A task for each of the latest 100 runs",
  skip: "None, unless the run is at most a minute late",
} as const;

export function ScheduleDetail({ command, name }: { command: string; name: string }): JSX.Element {
  const found = useResource(
    `${command} ${name}`,
    async (signal) => {
      const latest = { command, scheduleId: name, limit: LATEST, ...previewQuery() };
      const [schedule, tasks] = await Promise.all([
        read<Schedule>(routeOf({ command, name }), {}, signal),
        read<TaskPage>("v1/codeq/tasks", latest, signal),
      ]);
      const task = memberText(schedule.text, "task") ?? "{}";
      const batches = schedule.value.batch === true ? await batchesOf(tasks.value.tasks, signal) : [];
      return { schedule: schedule.value, task, tasks: tasks.value.tasks, batches };
    },
    EVERY_MS,
  );
  const schedule = found.value?.schedule;
  return (
    <>
      <div class="title">
        <div class="heading">
          <span>
            <a href="schedules">Schedules</a> / <a href={to(["queues", command])}>{command}</a>
          </span>
          <h1 tabIndex={-1}>
            {name}
            {schedule?.paused === true && (
              <Badge tone="warn" icon="pause">
                Paused
              </Badge>
            )}
          </h1>
        </div>
        {found.value !== undefined && <Actions {...found.value} reload={found.reload} />}
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {found.value === undefined ? found.problem === undefined && <Loading /> : <Content {...found.value} />}
    </>
  );
}

interface Loaded {
  schedule: Schedule;
  /** The text of its member `task`. */
  task: string;
  /** Its latest tasks. */
  tasks: TaskPage["tasks"];
  /** The batches that they have started. A run has ended only when its batch has. */
  batches: Batch[];
}

/** Omits the batches that are no longer kept. */
async function batchesOf(tasks: TaskPage["tasks"], signal: AbortSignal): Promise<Batch[]> {
  const batchOf = async (id: string): Promise<Batch[]> => {
    try {
      return [(await read<Batch>(`v1/codeq/batches/${id}`, {}, signal)).value];
    } catch (error) {
      if (problemOf(error).code === "batch_not_found") return [];
      throw error;
    }
  };
  return (await Promise.all(tasks.flatMap(({ batchId }) => batchId ?? []).map(batchOf))).flat();
}

function Actions({ schedule, reload }: Loaded & { reload: () => void }): JSX.Element {
  return (
    <>
      <Button icon="retry" needs="produce" onClick={() => runSchedule(schedule)}>
        Run now
      </Button>
      <Button
        icon={schedule.paused ? "play" : "pause"}
        needs="produce"
        onClick={() => pauseOrResumeSchedule(schedule, reload)}
      >
        {schedule.paused ? "Resume" : "Pause"}
      </Button>
      <Button icon="edit" needs="produce" onClick={() => editSchedule(schedule, reload)}>
        Edit
      </Button>
      <Button icon="trash" needs="produce" onClick={() => deleteSchedule(schedule, reload)}>
        Delete
      </Button>
    </>
  );
}

function Content({ schedule, task, tasks, batches }: Loaded): JSX.Element {
  const { command, name, timeZone } = schedule;
  return (
    <>
      {schedule.blocked !== undefined && (
        <p class="notice warn">It cannot create its task: {schedule.blocked.detail}</p>
      )}
      <section class="panel story" aria-label="State">
        <p>
          <b>{whenText(schedule)}</b>
          {timeZone !== "UTC" && ` in ${timeZone}`}
          {schedule.paused ? (
            ". It is paused and creates no tasks."
          ) : schedule.nextRuns.length === 0 ? (
            ". It has no further run."
          ) : (
            <>
              . The next run is <Time at={schedule.nextRuns[0]?.at} reachable />.
            </>
          )}
          {schedule.owner !== undefined && ` The program ${schedule.owner} declares it.`}
        </p>
      </section>
      <div class="columns">
        <div>
          <Panel title="Latest runs" aside={<a href={to(["tasks"], { command, scheduleId: name })}>All its tasks</a>}>
            {tasks.length === 0 ? (
              <Empty icon="tasks" title={schedule.runs === 0 ? "It has not run yet" : "Its tasks are no longer kept"} />
            ) : batches.length > 0 ? (
              <BatchTable batches={batches} label="Latest runs" />
            ) : (
              <TaskTable tasks={tasks} label="Latest runs" isOneQueue />
            )}
          </Panel>
          <Panel title="Task of each run">
            <div class="body">
              <JsonText text={task} label="Task" />
            </div>
          </Panel>
        </div>
        <div>
          {schedule.nextRuns.length > 0 && <NextRuns runs={schedule.nextRuns} timeZone={timeZone} />}
          <Panel title="Details">
            <div class="body">
              <Facts>
                {schedule.cron !== undefined && (
                  <Fact name="Cron expression">
                    <code>{schedule.cron}</code>
                  </Fact>
                )}
                <Fact name="Time zone">{timeZone}</Fact>
                <Fact name="Scheduled runs" tip="Without the runs on request">
                  {count(schedule.runs)}
                </Fact>
                <Fact name="After an outage">{MISSED[schedule.missed]}</Fact>
                {schedule.overlap !== undefined && <Fact name="Overlapping runs">Skipped</Fact>}
                {schedule.batch === true && <Fact name="Batch">One for each run</Fact>}
                {schedule.startAt !== undefined && (
                  <Fact name="Start">
                    <Time at={schedule.startAt} reachable />
                  </Fact>
                )}
                {schedule.endAt !== undefined && (
                  <Fact name="End">
                    <Time at={schedule.endAt} reachable />
                  </Fact>
                )}
                {schedule.lastSkipped !== undefined && (
                  <Fact name="Last left out">
                    <Time at={schedule.lastSkipped.from} reachable /> to <Time at={schedule.lastSkipped.to} reachable />
                  </Fact>
                )}
                <Fact name="Changed">
                  <Time at={schedule.updatedAt} reachable />
                </Fact>
              </Facts>
              <Command
                label="Show this schedule with codeq"
                text={`codeq schedule get ${quoted(command)} ${quoted(name)}${tenantFlags()}`}
              />
            </div>
          </Panel>
        </div>
      </div>
    </>
  );
}

/** The next runs by the clocks of the time zone and in UTC. In UTC alone, the clock of the browser takes the first column. */
function NextRuns({ runs, timeZone }: { runs: readonly NextRun[]; timeZone: string }): JSX.Element {
  const isUtc = timeZone === "UTC";
  return (
    <Panel title="Next runs">
      <Table label="Next runs" columns={[{ name: isUtc ? "Your time" : timeZone }, { name: "UTC", class: "number" }]}>
        {runs.map((run) => (
          <tr key={run.at}>
            <th scope="row">{isUtc ? wallTime(exact(Date.parse(run.at), "local")) : wallTime(run.local)}</th>
            <td class="number">{wallTime(run.at).slice(4)}</td>
          </tr>
        ))}
      </Table>
    </Panel>
  );
}

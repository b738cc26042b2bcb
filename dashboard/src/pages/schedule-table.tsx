/** Schedules as a table, for the page of all schedules and for the page of a queue. */
import type { JSX } from "preact";

import { count, wallTime } from "../format";
import { read } from "../http";
import { to } from "../router";
import { type Resource, useResource } from "../resource";
import type { Schedule, SchedulePage, Task, TaskPage } from "../types";
import { Badge, Button, StateBadge, Table, Time } from "../ui/basics";
import { PAGE_ROWS } from "../ui/list";
import { whenText } from "../when";
import { pauseOrResumeSchedule, runSchedule } from "./schedule-actions";

const EVERY_MS = 5000;

interface Loaded extends SchedulePage {
  /** The tasks of the last runs, by their ids. Those beyond their retention time are missing. */
  tasks: ReadonlyMap<string, Task>;
}

/** Loads schedules of all queues, or of one, with what became of their last runs. */
export function useSchedules(command: string, cursor = ""): Resource<Loaded> {
  return useResource(
    `${command} ${cursor}`,
    async (signal) => {
      const query = { command, cursor, limit: PAGE_ROWS };
      const { value } = await read<SchedulePage>("v1/codeq/schedules", query, signal);
      const ids = value.schedules.flatMap((schedule) => schedule.lastRun?.taskId ?? []);
      const tasks =
        ids.length === 0 ? [] : (await read<TaskPage>("v1/codeq/tasks", { ids, limit: PAGE_ROWS }, signal)).value.tasks;
      return { ...value, tasks: new Map(tasks.map((task) => [task.id, task])) };
    },
    EVERY_MS,
  );
}

export function ScheduleTable(props: { loaded: Loaded; isOneQueue?: boolean; reload: () => void }): JSX.Element {
  const { loaded, isOneQueue = false, reload } = props;
  return (
    <Table
      label="Schedules"
      columns={[
        { name: "Schedule" },
        { name: "Runs", class: "wide-only" },
        { name: "Next run", class: "number" },
        { name: "Last run", class: "number wide-only" },
        { name: "Scheduled runs", class: "number roomy-only" },
        { name: <span class="hidden">Actions</span>, class: "wide-only" },
      ]}
    >
      {loaded.schedules.map((schedule) => (
        <tr key={`${schedule.command} ${schedule.name}`}>
          <th scope="row" class="name">
            <a href={to(["schedules", schedule.command, schedule.name])}>{schedule.name}</a>
            {schedule.paused && (
              <Badge tone="warn" icon="pause">
                Paused
              </Badge>
            )}
            {!isOneQueue && <small class="under">{schedule.command}</small>}
          </th>
          <td class="wide-only" data-tip={schedule.cron}>
            {whenText(schedule)}
            {schedule.timeZone !== "UTC" && <small class="under">{schedule.timeZone}</small>}
          </td>
          <td class="number">
            <NextRun schedule={schedule} />
          </td>
          <td class="number wide-only">
            <LastRun schedule={schedule} task={loaded.tasks.get(schedule.lastRun?.taskId ?? "")} />
          </td>
          <td class="number roomy-only">{count(schedule.runs)}</td>
          <td class="number small wide-only">
            <Button
              kind="quiet"
              needs="produce"
              icon="retry"
              label={`Run ${schedule.name} now`}
              onClick={() => runSchedule(schedule)}
            />
            <Button
              kind="quiet"
              needs="produce"
              icon={schedule.paused ? "play" : "pause"}
              label={`${schedule.paused ? "Resume" : "Pause"} ${schedule.name}`}
              onClick={() => pauseOrResumeSchedule(schedule, reload)}
            />
          </td>
        </tr>
      ))}
    </Table>
  );
}

/** The next run by the clocks of the schedule's time zone and in UTC. A phone has room for the time from now. */
function NextRun({ schedule }: { schedule: Schedule }): JSX.Element {
  const [next] = schedule.nextRuns;
  if (next === undefined) return <span class="none">–</span>;
  const utc = `${wallTime(next.at)} UTC`;
  return (
    <>
      <span class="wide-only">
        {schedule.timeZone === "UTC" ? utc : wallTime(next.local)}
        <small class="under">
          {schedule.timeZone !== "UTC" && `${utc}, `}
          <Time at={next.at} />
        </small>
      </span>
      <span class="narrow-only">
        <Time at={next.at} />
      </span>
    </>
  );
}

function LastRun({ schedule, task }: { schedule: Schedule; task: Task | undefined }): JSX.Element {
  if (schedule.lastRun === undefined) return <span class="none">–</span>;
  return (
    <a href={to(["tasks", schedule.lastRun.taskId])} class="run">
      <Time at={schedule.lastRun.at} />
      {task !== undefined && <StateBadge task={task} />}
    </a>
  );
}

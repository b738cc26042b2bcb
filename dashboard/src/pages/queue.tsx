/** One queue: what waits, how fast it moves, who works on it, and the rules that apply. */
import type { JSX } from "preact";

import { previewQuery } from "../access";
import { count, duration, perSecond, plural, waited } from "../format";
import { read } from "../http";
import { now } from "../live";
import { inOrder, processesOf } from "../processes";
import { to } from "../router";
import { useResource } from "../resource";
import type { Queue, TaskPage, Workers } from "../types";
import { Badge, Button, Empty, Failed, Loading, Panel, Quantity, Time } from "../ui/basics";
import { Activity } from "./activity";
import { deleteWaiting } from "./bulk-actions";
import { Limits, Rules, usePolicy } from "./policy";
import { createTask, pauseOrResume } from "./queue-actions";
import { createSchedule } from "./schedule-actions";
import { ScheduleTable, useSchedules } from "./schedule-table";
import { TaskTable } from "./task-table";
import { WorkerTable } from "./worker-table";

const EVERY_MS = 2000;
const SLOWLY_MS = 10_000;
const LATEST = 10;

export function QueueDetail({ name }: { name: string }): JSX.Element {
  const found = useResource(
    name,
    async (signal) =>
      (await read<Queue>(`v1/codeq/queues/${encodeURIComponent(name)}`, { include: "series,ages" }, signal)).value,
    EVERY_MS,
  );
  const policy = usePolicy(name);
  const queue = found.value;
  const dead = { command: name };
  return (
    <>
      <div class="title">
        <div class="heading">
          <a href="queues">Queues</a>
          <h1 tabIndex={-1}>
            {name}
            {queue?.paused === true && (
              <Badge tone="warn" icon="pause">
                Paused
              </Badge>
            )}
          </h1>
        </div>
        <Button icon="plus" needs="produce" onClick={() => createTask({ command: name, payload: "{}", priority: 0 })}>
          New task
        </Button>
        {queue !== undefined && (
          <Button
            icon={queue.paused ? "play" : "pause"}
            needs="operate"
            onClick={() => pauseOrResume(name, queue.paused, found.reload)}
          >
            {queue.paused ? "Resume" : "Pause"}
          </Button>
        )}
        <Button
          icon="trash"
          needs="delete"
          onClick={() => deleteWaiting(`the waiting, delayed and ready tasks of ${name}`, name, {})}
        >
          Purge
        </Button>
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {queue === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <>
          {queue.paused && (
            <p class="notice warn">
              <span>
                Workers receive no tasks from this queue
                {queue.pauseReason !== undefined && <>: {queue.pauseReason}</>}
                {queue.pausedBy !== undefined && <> (paused by {queue.pausedBy})</>}.
                {queue.pausedUntil !== undefined && (
                  <>
                    {" "}
                    It resumes <Time at={queue.pausedUntil} reachable />.
                  </>
                )}
              </span>
            </p>
          )}
          <section class="figures" aria-label="Now">
            <Figure
              name="Oldest ready task"
              value={queue.oldestReadyAgeMs === undefined ? "none" : waited(queue.oldestReadyAgeMs)}
              detail={queue.oldestReadyAgeMs === undefined ? "no task waits" : "waits for a worker"}
            />
            <Figure
              name="Ready"
              value={count(queue.ready)}
              detail={`${perSecond(queue.inPerSecond)}/s arrive`}
              address={to(["tasks"], { ...dead, state: "READY" })}
            />
            <Figure
              name="Leased"
              value={count(queue.inProgress)}
              detail={queue.consumers === 0 ? "no worker has one" : `by ${plural(queue.consumers, "worker")}`}
              address={to(["tasks"], { ...dead, state: "LEASED" })}
            />
            <Figure
              name="Delayed"
              value={count(queue.delayed)}
              detail={
                queue.nextDueAt === undefined
                  ? "none is due"
                  : Date.parse(queue.nextDueAt) <= now.value
                    ? "next is due now"
                    : `next in ${duration(Date.parse(queue.nextDueAt) - now.value)}`
              }
              address={to(["tasks"], { ...dead, state: "DELAYED" })}
            />
            <Figure
              name="Dead letters"
              value={count(queue.dlq)}
              detail={`${count(queue.deadTotal)} in all`}
              address={to(["dead"], dead)}
            />
          </section>
          <Activity queue={name} />
          <div class="grid">
            <Panel title="Ready tasks by priority">
              <Bars rows={priorities(queue.readyByPriority)} empty="No task is ready" />
            </Panel>
            {queue.readyAges !== undefined && (
              <Panel title="Ready tasks by waiting time">
                <Bars rows={ages(queue.readyAges)} empty="No task is ready" />
              </Panel>
            )}
            <Limits queue={queue} policy={policy} />
          </div>
          <Rules queue={queue} policy={policy} />
          <QueueSchedules name={name} />
          <QueueWorkers name={name} />
          <Latest name={name} />
        </>
      )}
    </>
  );
}

function Figure({
  name,
  value,
  detail,
  address,
}: {
  name: string;
  value: string;
  detail: string;
  address?: string;
}): JSX.Element {
  const content = (
    <>
      <span>{name}</span>
      <b>{value}</b>
      <small>{detail}</small>
    </>
  );
  return address === undefined ? (
    <div class="figure plain">{content}</div>
  ) : (
    <a class="figure plain" href={address}>
      {content}
    </a>
  );
}

function priorities(counts: readonly number[]): { name: string; value: number }[] {
  return counts
    .map((value, priority) => ({ name: `priority ${priority}`, value }))
    .filter((row) => row.value > 0)
    .reverse();
}

function ages(buckets: NonNullable<Queue["readyAges"]>): { name: string; value: number }[] {
  return buckets.map((bucket, at) => ({
    name:
      bucket.upToMs === undefined
        ? `over ${duration(buckets[at - 1]?.upToMs ?? 0)}`
        : `up to ${duration(bucket.upToMs)}`,
    value: bucket.count,
  }));
}

function Bars({ rows, empty }: { rows: readonly { name: string; value: number }[]; empty: string }): JSX.Element {
  const highest = Math.max(...rows.map((row) => row.value));
  if (highest <= 0) return <p class="body none">{empty}</p>;
  return (
    <dl class="bars body">
      {rows.map((row) => (
        <div key={row.name}>
          <dt>{row.name}</dt>
          <dd>
            <i style={{ width: `${(row.value / highest) * 100}%` }} />
            <Quantity value={row.value} />
          </dd>
        </div>
      ))}
    </dl>
  );
}

function QueueSchedules({ name }: { name: string }): JSX.Element {
  const schedules = useSchedules(name);
  return (
    <Panel
      title="Schedules"
      aside={
        <span class="small links">
          <a href="schedules">All schedules</a>
          <Button icon="plus" needs="produce" onClick={() => createSchedule(name)}>
            New schedule
          </Button>
        </span>
      }
    >
      {schedules.value === undefined ? (
        schedules.problem === undefined ? (
          <Loading rows={1} />
        ) : (
          <Failed problem={schedules.problem} retry={schedules.reload} />
        )
      ) : schedules.value.schedules.length === 0 ? (
        <p class="body none">No schedule creates tasks in this queue</p>
      ) : (
        <ScheduleTable loaded={schedules.value} isOneQueue reload={schedules.reload} />
      )}
    </Panel>
  );
}

function QueueWorkers({ name }: { name: string }): JSX.Element {
  const workers = useResource(
    name,
    async (signal) => (await read<Workers>("v1/codeq/workers", { command: name }, signal)).value,
    SLOWLY_MS / 2,
  );
  return (
    <Panel title="Workers" aside={<a href="workers">All workers</a>}>
      {workers.value === undefined ? (
        workers.problem === undefined ? (
          <Loading rows={2} />
        ) : (
          <Failed problem={workers.problem} retry={workers.reload} />
        )
      ) : workers.value.workers.length === 0 ? (
        <Empty icon="workers" title="No worker has asked for tasks of this queue in the last hour" />
      ) : (
        <>
          <WorkerTable processes={inOrder(processesOf(workers.value.workers), now.value)} reload={workers.reload} />
          {workers.value.nextCursor !== undefined && (
            <p class="pager">This queue has more workers than this panel shows.</p>
          )}
        </>
      )}
    </Panel>
  );
}

function Latest({ name }: { name: string }): JSX.Element {
  const tasks = useResource(
    name,
    async (signal) =>
      (await read<TaskPage>("v1/codeq/tasks", { command: name, limit: LATEST, ...previewQuery() }, signal)).value.tasks,
    SLOWLY_MS / 2,
  );
  return (
    <Panel title="Latest tasks" aside={<a href={to(["tasks"], { command: name })}>All tasks of this queue</a>}>
      {tasks.value === undefined ? (
        tasks.problem === undefined ? (
          <Loading rows={3} />
        ) : (
          <Failed problem={tasks.problem} retry={tasks.reload} />
        )
      ) : tasks.value.length === 0 ? (
        <Empty icon="tasks" title="No tasks" />
      ) : (
        <TaskTable tasks={tasks.value} label="Latest tasks" isOneQueue />
      )}
    </Panel>
  );
}

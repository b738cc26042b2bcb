/** How the whole system does: first what needs attention, then numbers, then their course. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";

import { isOperator, permissionFor } from "../access";
import { capital, count, perSecond, plural, waited } from "../format";
import { read, request } from "../http";
import { allows, health, isPaused, me, now } from "../live";
import { ALL_TENANTS, actIn, to } from "../router";
import { type Resource, useResource } from "../resource";
import { samples, useHistory } from "../samples";
import type { Alarm, Overview as OverviewData, Queue, QueuePage } from "../types";
import {
  Badge,
  Button,
  Command,
  Empty,
  Failed,
  Loading,
  Panel,
  Quantity,
  Since,
  Table,
  endpoint,
  tenantFlags,
} from "../ui/basics";
import { Icon } from "../ui/icons";
import { Spark } from "../ui/spark";
import { Activity } from "./activity";

/** Interval at which the page of a tenant without tasks looks for the first one. */
const EMPTY_POLL_MS = 2000;

export function Overview(): JSX.Element {
  const overview = useHistory();
  const isEmpty = overview.value?.queues === 0;
  const { reload } = overview;
  // Samples do not count queues, and the overview can be a second behind.
  useEffect(() => {
    if (!isEmpty) return;
    const timer = setInterval(() => {
      if (!isPaused.value) reload();
    }, EMPTY_POLL_MS);
    return () => clearInterval(timer);
  }, [isEmpty, reload]);
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Overview</h1>
      </div>
      <Condition />
      {overview.value === undefined && overview.problem !== undefined && (
        <Failed problem={overview.problem} retry={overview.reload} />
      )}
      {isEmpty ? <FirstTask /> : <Figures overview={overview} />}
      <Activity />
      {!isEmpty && me.value?.tenantId !== "" && <Busiest />}
      {allows("clusterOperate").allowed && <Tenants />}
    </>
  );
}

/** The alarms about a lack of room, with the order of the usage that shows their cause. */
const ABOUT_ROOM: Record<string, string> = {
  "memory-low": "memory",
  "memory-critical": "memory",
  "space-low": "disk",
  "space-critical": "disk",
  "limit-reached": "",
};

/** Where the cause of an alarm shows. */
function cause(alarm: Alarm): { address: string; text: string } {
  if (alarm.command !== undefined) return { address: to(["queues", alarm.command]), text: "Open the queue" };
  if (alarm.kind.startsWith("dead")) return { address: "dead", text: "Open the dead letters" };
  if (alarm.kind === "no-leader") return { address: "elections", text: "Open the elections" };
  const by = ABOUT_ROOM[alarm.kind];
  if (by !== undefined && permissionFor("view").allowed)
    return { address: to(["usage"], { by, tenant: isOperator() ? ALL_TENANTS : undefined }), text: "Open the usage" };
  return { address: "cluster", text: "Open the cluster" };
}

/** What alarms about several queues have in common. */
const ABOUT_QUEUES: Record<string, string> = {
  "no-claims": "Tasks are ready, and no worker claims them",
  "dead-letters": "Tasks become dead letters",
};

/** Alarms of one kind. Those of several queues share a line. */
function Alarms({ alarms }: { alarms: readonly Alarm[] }): JSX.Element {
  const [first] = alarms;
  const shared = alarms.length > 1 && first !== undefined ? ABOUT_QUEUES[first.kind] : undefined;
  if (shared !== undefined) {
    return (
      <li>
        <span>
          {shared}: {plural(alarms.length, "queue")}
        </span>
        <span class="links">
          {alarms.map((alarm) => (
            <a key={alarm.command} href={to(["queues", alarm.command ?? ""])}>
              {alarm.command}
            </a>
          ))}
        </span>
      </li>
    );
  }
  return (
    <>
      {alarms.map((alarm) => {
        const { address, text } = cause(alarm);
        return (
          <li key={`${alarm.command ?? alarm.member ?? ""}${alarm.text}`}>
            <span>
              {capital(alarm.text)}

              <small>
                {" "}
                for <Since at={alarm.since} />
              </small>
            </span>
            <a href={address}>{text}</a>
          </li>
        );
      })}
    </>
  );
}

/** One sentence, then what needs somebody. */
function Condition(): JSX.Element {
  const state = health.value;
  if (state === undefined) return <div class="condition wait">Waiting for the state of the cluster…</div>;
  const isGood = state.status === "healthy" && state.alarms.length === 0;
  const tone = state.status === "healthy" ? (isGood ? "good" : "warn") : state.leader === undefined ? "bad" : "warn";
  return (
    <section class={`condition ${tone}`} aria-label="Health">
      <p>
        <Icon name={isGood ? "completed" : "warning"} />
        <strong>{isGood ? "Healthy" : state.status === "healthy" ? "Needs attention" : capital(state.status)}</strong>
        <span>
          {state.status === "healthy" && !isGood
            ? `${plural(state.alarms.length, "alarm")}. The cluster is healthy: ${state.summary}`
            : capital(state.summary)}
        </span>
        <a href="cluster">{state.leader === undefined ? "No leader" : `Leader: ${state.leader}`}</a>
      </p>
      {state.alarms.length > 0 && (
        <ul>
          {[...Map.groupBy(state.alarms, (alarm) => alarm.kind).values()].map((alarms) => (
            <Alarms key={alarms[0]?.kind} alarms={alarms} />
          ))}
        </ul>
      )}
    </section>
  );
}

function Figures({ overview }: { overview: Resource<OverviewData> }): JSX.Element {
  const all = samples.value;
  const oldest = all.last("oldestReadyAt");
  const retrying = all.last("retrying") ?? 0;
  const died = all.sum("dead");
  const joined = all.joined(15);
  const spark = (name: string, tone: string): JSX.Element => (
    <Spark values={joined.highest(name)} tone={tone} label={`${name} over the last 15 minutes`} />
  );
  const ages = joined.times.map((time, at) => {
    const since = joined.highest("oldestReadyAt")[at] ?? null;
    return since === null ? 0 : Math.max(0, time - since);
  });
  const queues = overview.value;
  return (
    <section class="figures" aria-label="Now">
      <a href={to(["queues"], { order: "oldest" })} class="figure">
        <span>Oldest ready task</span>
        <b>{oldest === null ? (all.rows.length === 0 ? "–" : "none") : waited(now.value - oldest)}</b>
        <small>{oldest === null ? "no task waits" : "waits for a worker"}</small>
        <Spark values={ages} tone="accent" label="Age of the oldest ready task over the last 15 minutes" />
      </a>
      <a href={to(["tasks"], { state: "READY" })} class="figure">
        <span>Ready</span>
        <b>{count(all.last("ready"))}</b>
        <small>
          {queues === undefined
            ? ""
            : `in ${plural(all.last("readyQueues") ?? 0, "queue")}${queues.paused > 0 ? `; ${queues.paused} paused` : ""}`}
        </small>
        {spark("ready", "ready")}
      </a>
      <a href={to(["tasks"], { state: "LEASED" })} class="figure">
        <span>Leased</span>
        <b>{count(all.last("leased"))}</b>
        <small>workers hold them</small>
        {spark("leased", "leased")}
      </a>
      <a href={to(["tasks"], { state: "DELAYED" })} class="figure">
        <span>Delayed</span>
        <b>{count(all.last("delayed"))}</b>
        <small>{retrying === 0 ? "none after a failure" : `${count(retrying)} after a failure`}</small>
        {spark("delayed", "retrying")}
      </a>
      <a href="dead" class="figure">
        <span>Dead letters</span>
        <b>{count(all.last("deadLetters"))}</b>
        <small>{died === 0 ? "none new in 15 min" : `${count(died)} new in 15 min`}</small>
        {spark("deadLetters", "dead")}
      </a>
    </section>
  );
}

const BUSIEST = 8;
const BUSIEST_EVERY_MS = 5000;

const isBusy = (queue: Queue): boolean =>
  queue.ready + queue.retrying + queue.inProgress + (queue.outPerSecond ?? 0) > 0;

function Busiest(): JSX.Element {
  const busiest = useResource(
    "busiest",
    async (signal) =>
      (
        await read<QueuePage>("v1/codeq/queues", { order: "-busy", limit: BUSIEST, include: "series" }, signal)
      ).value.queues.filter(isBusy),
    BUSIEST_EVERY_MS,
  );
  return (
    <Panel title="Busiest queues" aside={<a href="queues">All queues</a>}>
      {busiest.value === undefined ? (
        busiest.problem === undefined ? (
          <Loading rows={BUSIEST} />
        ) : (
          <Failed problem={busiest.problem} retry={busiest.reload} />
        )
      ) : busiest.value.length === 0 ? (
        <p class="body none">All queues are idle</p>
      ) : (
        <Table
          label="Busiest queues"
          columns={[
            { name: "Queue" },
            { name: "Activity", class: "wide-only" },
            { name: "In/s", class: "number" },
            { name: "Out/s", class: "number" },
            { name: "Ready", class: "number" },
            { name: "Leased", class: "number wide-only" },
            { name: "Retrying", class: "number wide-only" },
            { name: "Oldest ready", class: "number wide-only" },
            { name: "Dead", class: "number wide-only" },
          ]}
        >
          {busiest.value.map((queue) => (
            <BusyRow key={queue.command} queue={queue} />
          ))}
        </Table>
      )}
    </Panel>
  );
}

function BusyRow({ queue }: { queue: Queue }): JSX.Element {
  return (
    <tr>
      <th scope="row" class="name">
        <a href={to(["queues", queue.command])}>{queue.command}</a>
        {queue.paused && (
          <Badge tone="warn" icon="pause">
            Paused
          </Badge>
        )}
      </th>
      <td class="wide-only">
        {queue.series !== undefined && (
          <Spark values={queue.series.completed} tone="completed" label="Completed tasks in the last 5 minutes" />
        )}
      </td>
      <td class="number">{perSecond(queue.inPerSecond)}</td>
      <td class="number">{perSecond(queue.outPerSecond)}</td>
      <td class="number">
        <Quantity value={queue.ready} />
      </td>
      <td class="number wide-only">
        <Quantity value={queue.inProgress} />
      </td>
      <td class="number wide-only">
        <Quantity value={queue.retrying} />
      </td>
      <td class="number wide-only">
        <Quantity value={queue.oldestReadyAgeMs ?? 0}>
          {queue.oldestReadyAgeMs === undefined ? "–" : waited(queue.oldestReadyAgeMs)}
        </Quantity>
      </td>
      <td class="number wide-only">
        <Quantity value={queue.dlq} tone="dead" />
      </td>
    </tr>
  );
}

/** The tasks of each tenant, where there are several. */
function Tenants(): JSX.Element | null {
  const found = useResource(
    "tenants",
    async (signal) => {
      // Without the samples of the last minutes, which this page has already.
      const query = { include: "tenants", after: now.peek() };
      return (await request<OverviewData>("GET", "v1/codeq/overview", { query, signal })).value.tenants ?? [];
    },
    BUSIEST_EVERY_MS,
  );
  const own = me.value?.tenantId;
  if (found.value?.some((tenant) => tenant.tenantId !== own) !== true) return null;
  return (
    <Panel title="Tenants">
      <Table
        label="Tenants"
        columns={[
          { name: "Tenant" },
          { name: "Queues", class: "number wide-only" },
          { name: "Ready", class: "number" },
          { name: "Oldest ready", class: "number wide-only" },
          { name: "Leased", class: "number" },
          { name: "Delayed", class: "number wide-only" },
          { name: "Dead", class: "number" },
        ]}
      >
        {found.value.map((tenant) => (
          <tr key={tenant.tenantId}>
            <th scope="row" class="name small">
              {tenant.tenantId === own ? (
                tenant.tenantId
              ) : (
                <Button kind="quiet" onClick={() => actIn(tenant.tenantId)}>
                  {tenant.tenantId}
                </Button>
              )}
            </th>
            <td class="number wide-only">{count(tenant.queues)}</td>
            <td class="number">
              <Quantity value={tenant.ready} />
            </td>
            <td class="number wide-only">
              {tenant.oldestReadyAt === undefined ? (
                <span class="none">–</span>
              ) : (
                waited(Math.max(0, now.value - tenant.oldestReadyAt))
              )}
            </td>
            <td class="number">
              <Quantity value={tenant.leased} />
            </td>
            <td class="number wide-only">
              <Quantity value={tenant.delayed} />
            </td>
            <td class="number">
              <Quantity value={tenant.dead} tone="dead" />
            </td>
          </tr>
        ))}
      </Table>
    </Panel>
  );
}

/** For a server without tasks: the commands that create and process the first one. */
function FirstTask(): JSX.Element {
  const token = me.value?.signIn === "none" ? "" : ' -H "authorization: Bearer $CODEQ_TOKEN"';
  return (
    <Panel title="Create the first task">
      <Empty icon="tasks" title="This tenant has no tasks yet">
        <p>
          A producer puts tasks into queues, and workers process them. Run these commands in a terminal; this page shows
          the task as it moves.
        </p>
        <Command
          label="Command that creates a task"
          text={`curl${token} ${endpoint()}/v1/codeq/tasks -d '{"command":"greet","payload":{"name":"Ada"}}'`}
        />
        <Command label="Command that processes it" text={`codeq worker run greet${tenantFlags()} -- cat`} />
      </Empty>
    </Panel>
  );
}

/** All queues of the tenant, with their numbers as they change. */
import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";

import { isAllTenants } from "../access";
import { count, perSecond, plural, waited } from "../format";
import { includesChanges, read, readPages } from "../http";
import { allows, columns, now, server, subscribe } from "../live";
import { place, setQuery, to } from "../router";
import { useResource } from "../resource";
import type { Queue, QueuePage, TopicPage, TopicPolicy } from "../types";
import { Badge, Button, Choice, Command, Empty, Failed, Loading, Quantity, Region, tenantFlags } from "../ui/basics";
import { PAGE_ROWS, Pager, SortHeader } from "../ui/list";
import { Priorities, Spark } from "../ui/spark";
import { FilterField } from "./filter-bar";
import { type Use, usesOf } from "./policy";
import { QueueDetail } from "./queue";
import { pauseOrResume } from "./queue-actions";
import { QueuesOfTenants } from "./queues-of-tenants";

export function Queues({ rest }: { rest: readonly string[] }): JSX.Element {
  const [name] = rest;
  if (name !== undefined) return <QueueDetail name={name} />;
  return isAllTenants() ? <QueuesOfTenants /> : <QueueList />;
}

/** Numbers of a queue that the stream keeps current. */
interface Live {
  ready: number;
  delayed: number;
  retrying: number;
  leased: number;
  dead: number;
  inPerSecond: number;
  outPerSecond: number;
  oldestReadyAt: number | null;
  paused: boolean;
}

/** The latest numbers of the queues that `query` selects, by name, and the names in their current order. */
function useLiveRows(query: Record<string, string>): {
  rows: Map<string, Live>;
  order: string[] | undefined;
  total: number | undefined;
} {
  const key = JSON.stringify(query);
  const [state, setState] = useState<{ rows: Map<string, Live>; order?: string[]; total?: number }>({
    rows: new Map(),
  });
  useEffect(() => {
    setState({ rows: new Map() });
    return subscribe(
      "rows",
      (frame) => {
        if (!includesChanges(frame.position)) return;
        setState((before) => {
          const rows = new Map(before.rows);
          for (const row of frame.rows) {
            const live = Object.fromEntries(columns.peek().rows.map((column, at) => [column, row[at]]));
            rows.set(String(live.command), live as unknown as Live);
          }
          const order = frame.order ?? before.order;
          return { rows, total: frame.total, ...(order === undefined ? {} : { order }) };
        });
      },
      JSON.parse(key) as Record<string, string>,
    );
  }, [key]);
  return { rows: state.rows, order: state.order, total: state.total };
}

type Policies = ReadonlyMap<string, TopicPolicy>;

const POLICIES_PAGE = 500;

/** The policies by queue. Absent where there are none. */
function usePolicies(): Policies | undefined {
  const { value } = useResource(
    "policies",
    async (signal) =>
      allows("inspect").allowed
        ? readPages<TopicPage>("v1/codeq/admin/topics", { limit: POLICIES_PAGE }, signal)
        : undefined,
    RELOAD_MS,
  );
  const topics = value?.flatMap((page) => page.topics) ?? [];
  return topics.length === 0 ? undefined : new Map(topics.map((topic) => [topic.topicName, topic.policy]));
}

const SHOWN = [
  { value: "all", text: "All" },
  { value: "nonEmpty", text: "With tasks" },
  { value: "paused", text: "Paused" },
] as const;

/** The numbers come with the stream; the drawings change slowly. */
const RELOAD_MS = 30_000;

function QueueList(): JSX.Element {
  const { query } = place.value;
  const search = query.get("search") ?? "";
  const order = query.get("order") ?? "command";
  const shown = query.get("paused") === "true" ? "paused" : query.get("nonEmpty") === "true" ? "nonEmpty" : "all";
  const cursor = query.get("cursor") ?? "";
  const view: Record<string, string> = {
    ...(search === "" ? {} : { search }),
    ...(shown === "all" ? {} : { [shown]: "true" }),
    order,
    limit: String(PAGE_ROWS),
  };
  const page = useResource(
    JSON.stringify([view, cursor]),
    async (signal) => (await read<QueuePage>("v1/codeq/queues", { ...view, cursor, include: "series" }, signal)).value,
    RELOAD_MS,
  );
  const policies = usePolicies();
  const live = useLiveRows(view);
  const queues = page.value?.queues;
  const moved = useMemo(() => {
    if (cursor !== "" || queues === undefined || live.order === undefined) return 0;
    return live.order.filter((name, at) => queues[at]?.command !== name).length;
  }, [live.order, queues, cursor]);
  // An empty list has no rows to keep in place, so it shows the first queue at once.
  const isOutdated = moved > 0 && queues?.length === 0;
  const { reload } = page;
  useEffect(() => {
    if (isOutdated) reload();
  }, [isOutdated, reload]);

  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Queues</h1>
        {moved > 0 && (
          <Button kind="quiet" icon="retry" onClick={page.reload}>
            {plural(moved, "row")} moved: sort again
          </Button>
        )}
      </div>
      <div class="bar">
        <FilterField name="search" label="Name contains" placeholder="Any" value={search} />
        <Choice
          label="Show"
          value={shown}
          options={SHOWN}
          onChange={(value) =>
            setQuery({
              nonEmpty: undefined,
              paused: undefined,
              cursor: undefined,
              ...(value === "all" ? {} : { [value]: "true" }),
            })
          }
        />
        {live.total !== undefined && <span class="fine">{plural(live.total, "queue")}</span>}
      </div>
      {page.problem !== undefined && <Failed problem={page.problem} retry={page.reload} />}
      {queues === undefined ? (
        page.problem === undefined && <Loading rows={10} />
      ) : queues.length === 0 ? (
        <NoQueues isFiltered={search !== "" || shown !== "all"} />
      ) : (
        <section class={`panel${page.isPrevious ? " rows-old" : ""}`} aria-label="Queues">
          <Region label="Queues">
            <table>
              <thead>
                <tr>
                  <SortHeader order="command" isDefault direction="ascending">
                    Queue
                  </SortHeader>
                  <th scope="col" class="wide-only">
                    Activity
                  </th>
                  <SortHeader order="-in" class="number wide-only">
                    In/s
                  </SortHeader>
                  <SortHeader order="-out" class="number">
                    Out/s
                  </SortHeader>
                  <SortHeader order="-ready" class="number">
                    Ready
                  </SortHeader>
                  <th scope="col" class="roomy-only">
                    Priorities
                  </th>
                  <SortHeader order="oldest" class="number wide-only">
                    Oldest
                  </SortHeader>
                  <SortHeader order="-leased" class="number wide-only">
                    Leased
                  </SortHeader>
                  <SortHeader order="-delayed" class="number wide-only">
                    Delayed
                  </SortHeader>
                  <SortHeader order="-dead" class="number">
                    Dead
                  </SortHeader>
                  {policies !== undefined && (
                    <th scope="col" class="number wide-only">
                      Limits
                    </th>
                  )}
                  <th scope="col" class="wide-only">
                    <span class="hidden">Actions</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {queues.map((queue) => (
                  <Row
                    key={queue.command}
                    queue={queue}
                    live={live.rows.get(queue.command)}
                    policies={policies}
                    reload={page.reload}
                  />
                ))}
              </tbody>
            </table>
          </Region>
          <Pager next={page.value?.nextCursor} shown={queues.length} what="queues" />
        </section>
      )}
    </>
  );
}

/** The most used limit of a queue. */
function Fullest({ uses }: { uses: readonly Use[] }): JSX.Element | null {
  const share = (use: Use): number => use.used / use.limit;
  const [fullest] = [...uses].sort((one, other) => share(other) - share(one));
  if (fullest === undefined) return null;
  const text = ({ label, used, limit }: Use): string => `${label}: ${count(used)} of ${count(limit)}`;
  return (
    <progress
      aria-label={text(fullest)}
      data-tip={uses.map(text).join("\n")}
      max={fullest.limit}
      value={fullest.used}
      class={fullest.used >= fullest.limit ? "full" : ""}
    />
  );
}

function Row({
  queue,
  live,
  policies,
  reload,
}: {
  queue: Queue;
  live: Live | undefined;
  policies: Policies | undefined;
  reload: () => void;
}): JSX.Element {
  const policy = policies?.get(queue.command);
  const isPaused = live?.paused ?? queue.paused;
  const retrying = live?.retrying ?? queue.retrying;
  const delayed = live?.delayed ?? queue.delayed;
  const oldest =
    live === undefined
      ? queue.oldestReadyAgeMs
      : live.oldestReadyAt === null
        ? undefined
        : Math.max(0, now.value - live.oldestReadyAt);
  return (
    <tr>
      <th scope="row" class="name">
        <a href={to(["queues", queue.command])}>{queue.command}</a>
        {isPaused && (
          <Badge tone="warn" icon="pause" tip={queue.pauseReason}>
            Paused
          </Badge>
        )}
      </th>
      <td class="wide-only">
        {queue.series !== undefined && (
          <Spark values={queue.series.completed} tone="completed" label="Completed tasks in the last 5 minutes" />
        )}
      </td>
      <td class="number wide-only">{perSecond(live?.inPerSecond ?? queue.inPerSecond)}</td>
      <td class="number">{perSecond(live?.outPerSecond ?? queue.outPerSecond)}</td>
      <td class="number">
        <Quantity value={live?.ready ?? queue.ready} />
      </td>
      <td class="roomy-only">
        <Priorities counts={queue.readyByPriority} />
      </td>
      <td class="number wide-only">{oldest === undefined ? <span class="none">–</span> : waited(oldest)}</td>
      <td class="number wide-only">
        <Quantity value={live?.leased ?? queue.inProgress} />
      </td>
      <td
        class="number wide-only"
        data-tip={retrying === 0 ? undefined : `${count(retrying)} of them after a failed attempt`}
      >
        <Quantity value={delayed} />
      </td>
      <td class="number">
        <Quantity value={live?.dead ?? queue.dlq} tone="dead" />
      </td>
      {policies !== undefined && (
        <td class="number wide-only">
          {policy !== undefined && (
            <Fullest
              uses={usesOf(policy, {
                ...queue,
                ready: live?.ready ?? queue.ready,
                delayed,
                inProgress: live?.leased ?? queue.inProgress,
              })}
            />
          )}
        </td>
      )}
      <td class="wide-only small number">
        <Button
          kind="quiet"
          needs="operate"
          icon={isPaused ? "play" : "pause"}
          label={`${isPaused ? "Resume" : "Pause"} ${queue.command}`}
          onClick={() => pauseOrResume(queue.command, isPaused, reload)}
        />
      </td>
    </tr>
  );
}

function NoQueues({ isFiltered }: { isFiltered: boolean }): JSX.Element {
  return (
    <section class="panel" aria-label="Queues">
      {isFiltered ? (
        <Empty icon="queues" title="No queue matches">
          <Button
            onClick={() => setQuery({ search: undefined, nonEmpty: undefined, paused: undefined, cursor: undefined })}
          >
            Show all queues
          </Button>
        </Empty>
      ) : (
        <Empty icon="queues" title="No queues yet">
          <p>
            A queue holds tasks of one kind. It exists from its first task on
            {server.value === undefined ? "" : ", on every node"}.
          </p>
          <Command
            label="Command that creates a queue"
            text={`codeq task create greet '{"name":"Ada"}'${tenantFlags()}`}
          />
        </Empty>
      )}
    </section>
  );
}

/** The charts of a queue or of all queues: backlog, throughput, failures, waiting and run times, over up to 30 days. */
import type { JSX } from "preact";

import { type Counter, courseOf, missingText, ratesOf } from "../activity";
import { count, duration, plural, short } from "../format";
import { request } from "../http";
import { zone } from "../preferences";
import { useResource } from "../resource";
import { place, setQuery } from "../router";
import type { Chart as ChartData } from "../types";
import { Choice, Failed, Loading } from "../ui/basics";
import { Chart, type Line } from "../ui/chart";

const RANGES = [
  { value: "15m", text: "15 min", everyMs: 5000 },
  { value: "1h", text: "1 h", everyMs: 10_000 },
  { value: "24h", text: "24 h", everyMs: 60_000 },
  { value: "7d", text: "7 d", everyMs: 60_000 },
  { value: "30d", text: "30 d", everyMs: 60_000 },
] as const;

type RateLine = Omit<Line, "values"> & { counter: Counter };

const THROUGHPUT: readonly RateLine[] = [
  { counter: "created", name: "created", tone: "ready" },
  { counter: "claimed", name: "claimed", tone: "leased", dash: [2, 3] },
  { counter: "completed", name: "completed", tone: "completed" },
];

const FAILURES: readonly RateLine[] = [
  { counter: "failedAttempts", name: "attempts", tone: "retrying" },
  { counter: "expired", name: "expired", tone: "leased", dash: [2, 3] },
  { counter: "failed", name: "failed", tone: "accent", dash: [6, 3] },
  { counter: "dead", name: "dead", tone: "dead", dash: [10, 2] },
];

const BACKLOG = [
  { name: "ready", tone: "ready" },
  { name: "delayed", tone: "delayed", dash: [10, 2] },
  { name: "retrying", tone: "retrying", dash: [6, 3] },
  { name: "leased", tone: "leased", dash: [2, 3] },
] as const satisfies readonly Omit<Line, "values">[];

const PERCENTILES = [
  { name: "p50", tone: "accent" },
  { name: "p95", tone: "retrying", dash: [6, 3] },
  { name: "p99", tone: "dead", dash: [2, 2] },
] as const satisfies readonly Omit<Line, "values">[];

/** Without `queue`: all queues. */
export function Activity({ queue }: { queue?: string }): JSX.Element {
  const range = RANGES.find(({ value }) => value === place.value.query.get("range")) ?? RANGES[0];
  const path = queue === undefined ? "v1/codeq/overview/chart" : `v1/codeq/queues/${encodeURIComponent(queue)}/chart`;
  const found = useResource(
    `${path} ${range.value}`,
    async (signal) => ({
      chart: (await request<ChartData>("GET", path, { query: { range: range.value }, signal })).value,
      span: range.text,
    }),
    range.everyMs,
  );
  const chart = found.value?.chart;
  return (
    <section class="charts" aria-label="Charts">
      <header>
        <p class="fine">
          {chart !== undefined && `Recorded by ${chart.node}. Each point covers ${duration(chart.intervalMs)}.`}
          {chart?.saved === false && " This node keeps its charts in memory, so a restart loses them."}
        </p>
        <Choice
          label="Range"
          value={range.value}
          options={RANGES}
          onChange={(value) => setQuery({ range: value === RANGES[0].value ? undefined : value })}
        />
      </header>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {chart?.missing !== undefined && <p class="notice warn">{missingText(chart.missing, zone())}</p>}
      {found.value === undefined ? found.problem === undefined && <Loading /> : <Charts {...found.value} />}
    </section>
  );
}

function Charts({ chart, span }: { chart: ChartData; span: string }): JSX.Element {
  const { total, from, to } = chart;
  const course = courseOf(chart);
  const shared = { times: course.times, from, to };
  const rates = (title: string, lines: readonly RateLine[], finding: string): JSX.Element => {
    const { of, format } = ratesOf(
      course,
      lines.map((line) => line.counter),
    );
    return (
      <Chart
        {...shared}
        title={title}
        finding={`${finding} in ${span}`}
        lines={lines.map((line) => ({ ...line, values: of(line.counter) }))}
        format={format}
      />
    );
  };
  const times = (title: string, kind: "waitMs" | "runMs", what: string): JSX.Element => (
    <Chart
      {...shared}
      title={title}
      finding={
        total[kind] === undefined
          ? `No task went ${what} in ${span}`
          : `95 % took at most ${duration(total[kind].p95)} ${what}`
      }
      lines={PERCENTILES.map((line) => ({
        ...line,
        values: course.points.map((point) => point?.[kind]?.[line.name] ?? null),
      }))}
      format={duration}
      isLogarithmic
    />
  );
  return (
    <>
      <Chart
        {...shared}
        title="Backlog"
        finding={
          total.backlog === undefined
            ? `Not counted in ${span}`
            : `At most ${plural(total.backlog.ready, "task")} ready in ${span}`
        }
        lines={BACKLOG.map((line) => ({
          ...line,
          values: course.points.map((point) => point?.backlog?.[line.name] ?? null),
        }))}
        format={count}
        formatMark={(value) => (Number.isInteger(value) ? short(value) : "")}
      />
      {rates("Throughput", THROUGHPUT, `${plural(total.created, "task")} created, ${count(total.completed)} completed`)}
      {rates(
        "Failures",
        FAILURES,
        `${plural(total.failedAttempts, "failed attempt")}, ${plural(total.dead, "dead letter")}`,
      )}
      {times("Waiting time", "waitMs", "from ready to claimed")}
      {times("Run time", "runMs", "from claimed to ended")}
    </>
  );
}

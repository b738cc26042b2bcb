/** A chart over time: lines that one can read off with the pointer or the keyboard, and the same numbers as a table. */
import { signal, useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";

import { NONE, clock, day } from "../format";
import { theme, zone } from "../preferences";
import { Button } from "./basics";

export interface Line {
  name: string;
  /** Name of a colour in `tokens.css`. */
  tone: string;
  /** Lines differ by their dashes too. */
  dash?: readonly [number, number];
  values: readonly (number | null)[];
}

interface ChartProps {
  title: string;
  /** What the chart shows now, in a sentence. */
  finding: string;
  /** The ends of the intervals, in milliseconds since 1970. */
  times: readonly number[];
  /** The range of the axis, which can have times without data. */
  from: number;
  to: number;
  lines: readonly Line[];
  format: (value: number | null | undefined) => string;
  /** For the axis, if `format` is too long for it. */
  formatMark?: (value: number) => string;
  /** For values from milliseconds to hours. */
  isLogarithmic?: boolean;
}

const HEIGHT = 160;
const DAY_MS = 86_400_000;

/** uPlot's number for a logarithmic scale. Its enumeration exists only in its types. */
const LOGARITHMIC = 3 as unknown as uPlot.Scale.Distr;

/** uPlot and its styles, loaded with the first chart. */
const library = signal<typeof uPlot | undefined>();
function load(): void {
  if (library.peek() === undefined) void import("./plot").then((module) => (library.value = module.default));
}

/** Counts changes of colours that a canvas does not follow by itself. */
const repaints = signal(0);
for (const query of ["(prefers-contrast: more)", "(forced-colors: active)"]) {
  matchMedia(query).addEventListener("change", () => (repaints.value += 1));
}

export function Chart(props: ChartProps): JSX.Element {
  const [isTable, setTable] = useState(false);
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const cursor = useSignal<number | undefined>(undefined);
  const latest = useRef(props);
  latest.current = props;
  const Plot = library.value;
  const colours = theme.value;
  const repaint = repaints.value;
  const { isLogarithmic = false } = props;
  const isUtc = zone() === "utc";
  const hasData = props.times.length > 0;
  const shape = `${hasData} ${props.lines.map((line) => line.name).join()}`;
  useEffect(load, []);

  useEffect(() => {
    const element = host.current;
    if (Plot === undefined || element === null || isTable) return;
    const style = getComputedStyle(element);
    const colour = (name: string): string => style.getPropertyValue(`--${name}`).trim();
    const axis = {
      stroke: colour("muted"),
      grid: { stroke: colour("line"), width: 1 },
      ticks: { show: false },
      font: `11px ${style.fontFamily}`,
    };
    const made = new Plot(
      {
        width: element.clientWidth,
        height: HEIGHT,
        ...(isUtc && { tzDate: (at: number) => Plot.tzDate(new Date(at * 1000), "Etc/UTC") }),
        padding: [8, 26, 0, 0],
        legend: { show: false },
        cursor: { sync: { key: "time" }, y: false, points: { size: 6 }, drag: { x: false, y: false } },
        scales: {
          x: { time: true, range: () => [latest.current.from / 1000, latest.current.to / 1000] },
          y: isLogarithmic
            ? {
                distr: LOGARITHMIC,
                range: (_, low, high) => [marksAround(low, high)[0] ?? 1, marksAround(low, high).at(-1) ?? 10],
              }
            : { range: (_, __, high) => [0, Math.max(1, high * 1.1)] },
        },
        axes: [
          { ...axis, size: 26, space: 70, values: (_, splits) => timeLabels(splits) },
          {
            ...axis,
            size: 60,
            space: 34,
            ...(isLogarithmic
              ? {
                  splits: (_: uPlot, __: number, low: number, high: number) => marksAround(low, high),
                  filter: (_: uPlot, splits: number[]) => splits,
                }
              : {}),
            values: (_, splits) => splits.map((value) => (latest.current.formatMark ?? latest.current.format)(value)),
          },
        ],
        series: [
          {},
          ...latest.current.lines.map((line) => ({
            label: line.name,
            stroke: colour(line.tone),
            width: 1.6,
            ...(line.dash === undefined ? {} : { dash: [...line.dash] }),
            points: { show: false, filter: alone, size: 5, fill: colour(line.tone) },
          })),
        ],
        hooks: {
          setCursor: [(self) => (cursor.value = self.cursor.idx ?? undefined)],
        },
      },
      data(latest.current),
      element,
    );
    plot.current = made;
    const resized = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    resized.observe(element);
    return () => {
      resized.disconnect();
      made.destroy();
      plot.current = undefined;
    };
  }, [Plot, isTable, isUtc, isLogarithmic, shape, colours, repaint, cursor]);

  useEffect(() => {
    plot.current?.setData(data(props));
  }, [props]);

  const move = (event: KeyboardEvent): void => {
    const steps: Record<string, number> = {
      ArrowLeft: -1,
      ArrowRight: 1,
      PageUp: -10,
      PageDown: 10,
      Home: -1e9,
      End: 1e9,
    };
    const step = steps[event.key];
    const self = plot.current;
    if (step === undefined || self === undefined) return;
    event.preventDefault();
    const at = Math.min(Math.max((cursor.value ?? props.times.length - 1) + step, 0), props.times.length - 1);
    self.setCursor({ left: self.valToPos((props.times[at] ?? 0) / 1000, "x"), top: 1 });
  };

  return (
    <figure class="chart panel">
      <header>
        <div>
          <h2>{props.title}</h2>
          <figcaption>{props.finding}</figcaption>
        </div>
        {hasData && (
          <Button kind="quiet" pressed={isTable} onClick={() => setTable(!isTable)}>
            Table
          </Button>
        )}
      </header>
      {props.times.length > 0 && <Legend {...props} cursor={cursor} />}
      {props.times.length === 0 ? (
        <p class="body none">This node has no data for this time</p>
      ) : isTable ? (
        <Numbers {...props} />
      ) : (
        <Plotted host={host} cursor={cursor} move={move} {...props} />
      )}
    </figure>
  );
}

/** Marks of a logarithmic axis for durations, in milliseconds. */
const DURATIONS = [1, 10, 100, 1000, 10_000, 60_000, 600_000, 3_600_000, 36_000_000, 360_000_000];

/** The marks around the values. */
function marksAround(low: number, high: number): number[] {
  const first = Math.max(
    0,
    DURATIONS.findLastIndex((mark) => mark <= low),
  );
  const last = DURATIONS.findIndex((mark) => mark >= high);
  return DURATIONS.slice(first, Math.max(last, first + 1) + 1);
}

/** The places of the values without a neighbour. They get a dot, because no line shows them. */
function alone(self: uPlot, line: number): number[] {
  const values = Array.from<number | null | undefined>(self.data[line] ?? []);
  return values.flatMap((value, at) => (value != null && values[at - 1] == null && values[at + 1] == null ? [at] : []));
}

/** Times of day, and the date where a day begins. */
function timeLabels(splits: readonly number[]): string[] {
  const [first = 0, second = first] = splits;
  return splits.map((at) => {
    const time = clock(at * 1000, zone()).slice(0, 5);
    return time === "00:00" || (second - first) * 1000 >= DAY_MS ? day(at * 1000, zone()) : time;
  });
}

/** A time of the chart. It has a date if the range is a day or longer. */
function timeText({ from, to }: ChartProps, time: number): string {
  return to - from < DAY_MS ? clock(time, zone()) : `${day(time, zone())}, ${clock(time, zone()).slice(0, 5)}`;
}

type Cursor = ReturnType<typeof useSignal<number | undefined>>;

function Plotted(
  props: ChartProps & {
    host: { current: HTMLDivElement | null };
    cursor: Cursor;
    move: (event: KeyboardEvent) => void;
  },
): JSX.Element {
  const last = props.times.length - 1;
  const at = props.cursor.value ?? last;
  return (
    <div
      ref={props.host}
      class="plot"
      style={{ height: `${HEIGHT}px` }}
      role="slider"
      tabIndex={0}
      aria-label={`${props.title}: read values with the arrow keys`}
      aria-valuemin={0}
      aria-valuemax={Math.max(0, last)}
      aria-valuenow={Math.max(0, at)}
      aria-valuetext={valuesAt(props, at)}
      onKeyDown={props.move}
    />
  );
}

function Legend(props: ChartProps & { cursor: Cursor }): JSX.Element {
  const { lines, times, format, cursor } = props;
  const at = useComputed(() => cursor.value);
  const shown = at.value ?? times.length - 1;
  const time = times[shown];
  return (
    <ul class="legend">
      {lines.map((line) => (
        <li key={line.name}>
          <svg viewBox="0 0 16 4" class={`tone-${line.tone}`} aria-hidden="true">
            <path d="M0 2h16" stroke-dasharray={line.dash?.join(" ")} />
          </svg>
          {line.name} <b>{format(line.values[shown])}</b>
        </li>
      ))}
      <li class="when">{time !== undefined && at.value !== undefined && timeText(props, time)}</li>
    </ul>
  );
}

function Numbers(props: ChartProps): JSX.Element {
  const { title, times, lines, format } = props;
  const rows = times.map((time, at) => ({ time, at })).reverse();
  return (
    <div class="region numbers" role="group" aria-label={`${title} as a table`} tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th scope="col">Time</th>
            {lines.map((line) => (
              <th key={line.name} scope="col" class="number">
                {line.name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map(({ time, at }) => (
            <tr key={time}>
              <th scope="row">{timeText(props, time)}</th>
              {lines.map((line) => (
                <td key={line.name} class="number">
                  {format(line.values[at])}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function valuesAt(props: ChartProps, at: number): string {
  const { times, lines, format } = props;
  const time = times[at];
  if (time === undefined) return "no data";
  const values = lines.map((line) => `${line.name} ${format(line.values[at]).replace(NONE, "none")}`);
  return `${timeText(props, time)}: ${values.join(", ")}`;
}

function data({ times, lines, isLogarithmic }: ChartProps): uPlot.AlignedData {
  // A logarithmic axis has no zero.
  const shown = (value: number | null): number | null => (isLogarithmic && value !== null ? Math.max(value, 1) : value);
  return [times.map((time) => time / 1000), ...lines.map((line) => line.values.map(shown))];
}

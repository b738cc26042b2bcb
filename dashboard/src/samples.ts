/** The counters of the last 15 minutes, second by second. They stay in memory, so that a second visit of a page shows them at once. */
import { computed, signal } from "@preact/signals";
import { useEffect } from "preact/hooks";

import { request } from "./http";
import { columns, subscribe } from "./live";
import { type Resource, useResource } from "./resource";
import type { Overview } from "./types";

type Row = (number | null)[];

const ROWS_MAX = 900;

const rows = signal<Row[]>([]);

function add(more: readonly Row[]): void {
  const known = new Map(rows.peek().map((row) => [row[0], row]));
  for (const row of more) known.set(row[0], row);
  rows.value = [...known.values()].sort((one, other) => (one[0] ?? 0) - (other[0] ?? 0)).slice(-ROWS_MAX);
}

/** Counters over time, by the names of the server's columns. */
export class Samples {
  constructor(
    readonly columns: readonly string[],
    readonly rows: readonly Row[],
    readonly intervalMs: number,
  ) {}

  column(name: string): (number | null)[] {
    const at = this.columns.indexOf(name);
    return this.rows.map((row) => row[at] ?? null);
  }

  /** The latest value. */
  last(name: string): number | null {
    return this.rows.at(-1)?.[this.columns.indexOf(name)] ?? null;
  }

  /** Events per second over the last `seconds`. */
  rate(name: string, seconds = 10): number | null {
    const recent = this.column(name).slice(-Math.max(1, Math.round((seconds * 1000) / this.intervalMs)));
    const known = recent.filter((value) => value !== null);
    return known.length === 0
      ? null
      : known.reduce((sum, value) => sum + value, 0) / ((known.length * this.intervalMs) / 1000);
  }

  sum(name: string): number {
    return this.column(name).reduce<number>((sum, value) => sum + (value ?? 0), 0);
  }

  /** Joins `size` rows into one. Times are those of the ends. */
  joined(size: number): {
    times: number[];
    rate: (name: string) => (number | null)[];
    highest: (name: string) => (number | null)[];
  } {
    const span = size * this.intervalMs;
    const groups = new Map<number, Row[]>();
    for (const row of this.rows) {
      const end = Math.ceil((row[0] ?? 0) / span) * span;
      const group = groups.get(end);
      if (group === undefined) groups.set(end, [row]);
      else group.push(row);
    }
    // The last group is still growing: its rate would jump about.
    const ends = [...groups.keys()].slice(0, size > 1 ? -1 : undefined);
    // Time without data is a gap in the line.
    const times: number[] = [];
    for (const end of ends) {
      const before = times.at(-1);
      if (before !== undefined && end - before > span) times.push(before + span);
      times.push(end);
    }
    const each = (name: string, join: (values: number[]) => number) => {
      const at = this.columns.indexOf(name);
      return times.map((time) => {
        const values = (groups.get(time) ?? []).map((row) => row[at] ?? null).filter((value) => value !== null);
        return values.length === 0 ? null : join(values);
      });
    };
    return {
      times,
      rate: (name) =>
        each(
          name,
          (values) => values.reduce((sum, value) => sum + value, 0) / ((values.length * this.intervalMs) / 1000),
        ),
      highest: (name) => each(name, (values) => Math.max(...values)),
    };
  }
}

export const samples = computed(() => new Samples(columns.value.sample, rows.value, 1000));

const loadOverview = (range: string) => async (signal: AbortSignal) =>
  (await request<Overview>("GET", "v1/codeq/overview", { query: { range }, signal })).value;

/** Keeps `samples` current. The frame of the page needs the latest one. */
export function useSamples(): void {
  useEffect(() => subscribe("sample", (data) => add(data.rows)), []);
}

/** Loads the samples of the last 15 minutes, for pages that draw them. */
export function useHistory(): Resource<Overview> {
  return useResource("15m", async (signal) => {
    const overview = await loadOverview("15m")(signal);
    columns.value = { ...columns.peek(), sample: overview.columns };
    add(overview.rows);
    return overview;
  });
}

const DAY_EVERY_MS = 60_000;

/** The last 24 hours, minute by minute. */
export function useDay(): Resource<Samples> {
  return useResource(
    "24h",
    async (signal) => {
      const overview = await loadOverview("24h")(signal);
      return new Samples(overview.columns, overview.rows, overview.intervalMs);
    },
    DAY_EVERY_MS,
  );
}

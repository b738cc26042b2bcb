/** The counters of the last 15 minutes, second by second. They stay in memory, so that a second visit of a page shows them at once. */
import { computed, signal } from "@preact/signals";
import { useEffect } from "preact/hooks";

import { request } from "./http";
import { columns, subscribe } from "./live";
import { type Resource, useResource } from "./resource";
import type { Overview } from "./types";

type Row = (number | null)[];

const ROWS_MAX = 900;
const INTERVAL_MS = 1000;

const rows = signal<Row[]>([]);

function add(more: readonly Row[]): void {
  const known = new Map(rows.peek().map((row) => [row[0], row]));
  for (const row of more) known.set(row[0], row);
  rows.value = [...known.values()].sort((one, other) => (one[0] ?? 0) - (other[0] ?? 0)).slice(-ROWS_MAX);
}

/** Counters over time, by the names of the server's columns. */
class Samples {
  constructor(
    readonly columns: readonly string[],
    readonly rows: readonly Row[],
  ) {}

  column(name: string): (number | null)[] {
    const at = this.columns.indexOf(name);
    return this.rows.map((row) => row[at] ?? null);
  }

  /** The latest value. */
  last(name: string): number | null {
    return this.rows.at(-1)?.[this.columns.indexOf(name)] ?? null;
  }

  sum(name: string): number {
    return this.column(name).reduce<number>((sum, value) => sum + (value ?? 0), 0);
  }

  /** Joins `size` rows into one. Times are those of the ends. */
  joined(size: number): { times: number[]; highest: (name: string) => (number | null)[] } {
    const span = size * INTERVAL_MS;
    const groups = new Map<number, Row[]>();
    for (const row of this.rows) {
      const end = Math.ceil((row[0] ?? 0) / span) * span;
      const group = groups.get(end);
      if (group === undefined) groups.set(end, [row]);
      else group.push(row);
    }
    // The last group is still growing.
    const ends = [...groups.keys()].slice(0, -1);
    // Time without data is a gap in the line.
    const times: number[] = [];
    for (const end of ends) {
      const before = times.at(-1);
      if (before !== undefined && end - before > span) times.push(before + span);
      times.push(end);
    }
    const highest = (name: string): (number | null)[] => {
      const at = this.columns.indexOf(name);
      return times.map((time) => {
        const values = (groups.get(time) ?? []).map((row) => row[at] ?? null).filter((value) => value !== null);
        return values.length === 0 ? null : Math.max(...values);
      });
    };
    return { times, highest };
  }
}

export const samples = computed(() => new Samples(columns.value.sample, rows.value));

/** Keeps `samples` current. The frame of the page needs the latest one. */
export function useSamples(): void {
  useEffect(() => subscribe("sample", (data) => add(data.rows)), []);
}

/** Loads the samples of the last 15 minutes, for pages that draw them. */
export function useHistory(): Resource<Overview> {
  return useResource("15m", async (signal) => {
    const overview = (await request<Overview>("GET", "v1/codeq/overview", { signal })).value;
    columns.value = { ...columns.peek(), sample: overview.columns };
    add(overview.rows);
    return overview;
  });
}

/** Turns the server's chart of a queue or tenant into lines and sentences. */
import { NONE, bytes, count, exact } from "./format";
import type { Chart, ChartPoint, MissingHistory } from "./types";

export interface Course {
  times: number[];
  /** One for each time. `undefined` interrupts the lines: the node did not run. */
  points: (ChartPoint | undefined)[];
}

/** The rate of an interval that has just begun would jump about. */
const BEGUN_MS = 3000;

export function courseOf({ points, intervalMs, to }: Chart): Course {
  const course: Course = { times: [], points: [] };
  for (const point of points) {
    const before = course.times.at(-1);
    if (point.observedMs === 0 || (point.at === to && point.observedMs < BEGUN_MS && before !== undefined)) continue;
    if (before !== undefined && point.at - before > intervalMs) {
      course.times.push(before + intervalMs);
      course.points.push(undefined);
    }
    course.times.push(point.at);
    course.points.push(point);
  }
  return course;
}

export type Counter = "created" | "claimed" | "completed" | "failedAttempts" | "expired" | "failed" | "dead";

const HOUR = { name: "h", ms: 3_600_000 };
const UNITS = [{ name: "s", ms: 1000 }, { name: "min", ms: 60_000 }, HOUR];

/** Three digits, so that a single failure in four hours does not read as zero. */
const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

interface Rates {
  of: (counter: Counter) => (number | null)[];
  format: (rate: number | null | undefined) => string;
}

/** Rates per second, minute or hour: the shortest unit in which one of `counters` reaches 1. */
export function ratesOf({ points }: Course, counters: readonly Counter[]): Rates {
  const per = (ms: number, counter: Counter): (number | null)[] =>
    points.map((point) => (point === undefined ? null : (point[counter] * ms) / point.observedMs));
  const reachesOne = (ms: number): boolean =>
    counters.some((counter) => per(ms, counter).some((rate) => rate !== null && rate >= 1));
  const unit = UNITS.find(({ ms }) => reachesOne(ms)) ?? HOUR;
  return {
    of: (counter) => per(unit.ms, counter),
    format: (rate) => (rate == null ? NONE : `${digits.format(rate)}/${unit.name}`),
  };
}

export function missingText({ until, reason, limit }: MissingHistory, zone: "local" | "utc"): string {
  const causes = {
    queues: `this node keeps the charts of at most ${count(limit)} queues`,
    tenants: `this node keeps the charts of at most ${count(limit)} tenants`,
    bytes: `the charts of this node have reached their limit of ${bytes(limit)}`,
    damage: "the file of this node's charts was damaged",
  };
  return `Data before ${exact(until, zone)} is missing: ${causes[reason]}.`;
}

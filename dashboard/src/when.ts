/** When a schedule runs, in words. */
import { toString } from "cronstrue";

import { timeText } from "./format";
import type { Schedule } from "./types";

/** The values of each field, from the seconds to the day of the week. `cycle`: the constant number of values, if any. */
const FIELDS = [
  { least: 0, most: 59, cycle: 60 },
  { least: 0, most: 59, cycle: 60 },
  { least: 0, most: 23, cycle: 24 },
  { least: 1, most: 31 },
  { least: 1, most: 12, cycle: 12 },
  { least: 0, most: 7, cycle: 7 },
];

/** More values are described as a range. */
const LISTED_MAX = 6;

/** A step starts again in each hour, day, month, year or week. Unless its intervals are equal, this names its values. */
function withoutUnevenStep(term: string, { least, most, cycle }: (typeof FIELDS)[number]): string {
  const [, from, to, by] = /^(?:\*|(\d+)(?:-(\d+))?)\/(\d+)$/.exec(term) ?? [];
  const [first, last, step] = [Number(from ?? least), Number(to ?? most), Number(by ?? 0)];
  if (step <= 1 || first > last || last > most) return term;
  // Sunday is both 0 and 7.
  const end = cycle === 7 && first === 0 ? Math.min(last, 6) : last;
  const values = Array.from({ length: Math.floor((end - first) / step) + 1 }, (_, index) => first + index * step);
  const isEven = to !== undefined || (cycle !== undefined && values.length * step === cycle);
  if (isEven && values.length > 1) return term;
  return values.length <= LISTED_MAX ? values.join(",") : `${first}-${values.at(-1) ?? last}/${step}`;
}

function withoutUnevenSteps(cron: string): string {
  const texts = cron.trim().split(/\s+/);
  const fields = texts.length === FIELDS.length ? FIELDS : FIELDS.slice(1);
  const rewritten = texts.map((text, index) => {
    const field = fields[index];
    return field === undefined ? text : text.replace(/[^,]+/g, (term) => withoutUnevenStep(term, field));
  });
  return rewritten.join(" ");
}

/** `At 02:30, Monday through Friday`. Absent: the server decides whether the expression is valid. */
export function cronText(cron: string): string | undefined {
  try {
    const text = toString(withoutUnevenSteps(cron), { use24HourTimeFormat: true });
    return /^At [\d:]+$/.test(text) ? `${text}, every day` : text;
  } catch {
    return undefined;
  }
}

export function whenText({ cron, intervalSeconds }: Pick<Schedule, "cron" | "intervalSeconds">): string {
  if (intervalSeconds !== undefined)
    return `Every${timeText(intervalSeconds)
      .replace(/(\d+)(\D)/g, " $1 $2")
      .replace("m", "min")}`;
  return cron === undefined ? "" : (cronText(cron) ?? cron);
}

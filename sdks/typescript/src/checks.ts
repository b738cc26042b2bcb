/** Checks the input that JSON would change or drop, before the server could refuse it. */
import { inspect } from "node:util";

import { CodeqError } from "./errors.js";
import { warnOnce } from "./warnings.js";

/** Refuses a number outside of a range. */
export function checkNumber(field: string, value: unknown, min: number, max = Infinity, code = "invalid_field"): void {
  if (value === undefined || (typeof value === "number" && value >= min && value <= max)) return;
  const range = max >= Number.MAX_VALUE ? `a number of at least ${min}` : `a number from ${min} to ${max}`;
  throw new CodeqError(code, `${field} must be ${range}, not ${inspect(value)}`, { field });
}

export function checkDate(field: string, value: unknown, code = "invalid_field"): void {
  if (value === undefined || (value instanceof Date && Number.isFinite(value.getTime()))) return;
  throw new CodeqError(code, `${field} must be a valid Date`, { field });
}

/** Checks a duration and converts it to seconds, the unit of requests. */
export function seconds(field: string, ms: number | undefined, min: number, code?: string): number | undefined {
  checkNumber(field, ms, min, Number.MAX_VALUE, code);
  return ms === undefined ? undefined : Math.round(ms) / 1000;
}

/** The correct names of options, by their names in other libraries. */
type Mistakes = Readonly<Record<string, string>>;

/** Warns of unknown options. `known` has a member for each option. */
export function checkNames(options: object, known: object, mistakes: Mistakes = {}, prefix = ""): void {
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name) || (options as Record<string, unknown>)[name] === undefined) continue;
    const field = prefix + name;
    const advice = Object.hasOwn(mistakes, name) ? `; use ${mistakes[name]!}` : "";
    warnOnce({ field, detail: `the option ${field} is unknown and has no effect${advice}` });
  }
}

/** Like `checkNames`, but refuses the `mistakes`. */
export function checkNamesStrictly(options: object, known: object, mistakes: Mistakes): void {
  const given = Object.keys(options).filter((name) => Reflect.get(options, name) !== undefined);
  const field = given.find((name) => Object.hasOwn(mistakes, name));
  if (field) throw new CodeqError("invalid_field", `there is no option ${field}; use ${mistakes[field]!}`, { field });
  checkNames(options, known);
}

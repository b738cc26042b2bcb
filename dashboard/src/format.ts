/** Numbers, durations and times as texts. */

const whole = new Intl.NumberFormat("en");
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

/** What stands where there is no value. */
export const NONE = "–";

export function count(value: number | null | undefined): string {
  return value == null ? NONE : whole.format(value);
}

/** `12.4K`, for places that are narrower than large numbers. */
export function short(value: number): string {
  return value < 10_000 ? whole.format(value) : compact.format(value);
}

export function perSecond(value: number | null | undefined): string {
  if (value == null) return NONE;
  return value >= 100 ? whole.format(Math.round(value)) : decimal(value);
}

/** One digit after the point, unless it is zero. */
const decimal = (value: number): string => value.toFixed(1).replace(".0", "");

export function plural(value: number, one: string, many = `${one}s`): string {
  return `${whole.format(value)} ${value === 1 ? one : many}`;
}

export const capital = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** `dead and failed`. */
export const statesText = (states: readonly string[]): string =>
  new Intl.ListFormat("en-GB").format(states).toLowerCase();

const UNITS = [
  { name: "d", ms: 86_400_000 },
  { name: "h", ms: 3_600_000 },
  { name: "min", ms: 60_000 },
  { name: "s", ms: 1000 },
] as const;

/** `842 ms`, `4.2 s`, `41 s`, `3 min 20 s`, `2 d 4 h`. */
export function duration(ms: number | null | undefined): string {
  if (ms == null) return NONE;
  if (ms < 1) return ms <= 0 ? "0 ms" : `${decimal(ms)} ms`;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${decimal(ms / 1000)} s`;
  const rounded = ms < 60_000 ? Math.round(ms / 1000) * 1000 : ms;
  const at = UNITS.findIndex((unit) => rounded >= unit.ms);
  const unit = UNITS[at];
  if (unit === undefined) return `${Math.round(ms)} ms`;
  const next = UNITS[at + 1];
  const first = Math.floor(rounded / unit.ms);
  const rest = next === undefined ? 0 : Math.floor((rounded % unit.ms) / next.ms);
  return rest === 0 || next === undefined || first >= 10
    ? `${first} ${unit.name}`
    : `${first} ${unit.name} ${rest} ${next.name}`;
}

const BACKOFFS: Record<string, string> = {
  exp_equal_jitter: "exponential, half of it random",
  exp_full_jitter: "exponential, random",
};

/** How delays between attempts grow, by the names of settings and policies. */
export const backoffText = (policy: string): string => BACKOFFS[policy] ?? policy;

/** Seconds of the units in settings and flags. */
const SIZES = { d: 86_400, h: 3600, m: 60, s: 1, ms: 0.001 } as const;

/** `5400` as `1h30m`, as settings and flags write it. */
export function timeText(seconds: number): string {
  let rest = Math.round(seconds * 1000);
  return Object.entries(SIZES)
    .map(([unit, size]) => {
      const whole = Math.floor(rest / (size * 1000));
      rest -= whole * size * 1000;
      return whole === 0 ? "" : `${whole}${unit}`;
    })
    .join("");
}

/** The inverse of `timeText`. `NaN`: not a duration. */
export function secondsIn(text: string): number {
  if (!/^(\d+(\.\d+)?(ms|[smhd]))*$/.test(text)) return NaN;
  return [...text.matchAll(/([\d.]+)(ms|[smhd])/g)].reduce(
    (sum, [, number, unit]) => sum + Number(number) * SIZES[unit as keyof typeof SIZES],
    0,
  );
}

/** How long a task has waited. Below a second, the number would only flicker. */
export const waited = (ms: number): string => (ms < 1000 ? "< 1 s" : duration(Math.floor(ms / 1000) * 1000));

/** The largest unit alone, for ages in tables. */
export function age(ms: number): string {
  if (ms < 1000) return "now";
  const unit = UNITS.find((one) => ms >= one.ms) ?? UNITS[3];
  return `${Math.floor(ms / unit.ms)} ${unit.name}`;
}

export function bytes(value: number | null | undefined): string {
  if (value == null) return NONE;
  if (value < 1024) return `${value} B`;
  let scaled = value;
  let unit = "";
  for (unit of ["KiB", "MiB", "GiB", "TiB"]) {
    scaled /= 1024;
    if (scaled < 1024) break;
  }
  return `${scaled < 10 ? decimal(scaled) : Math.round(scaled)} ${unit}`;
}

const two = (value: number): string => String(value).padStart(2, "0");

/** `2026-01-31 09:05:00` in local time, or in UTC with a `Z`. */
export function exact(ms: number, zone: "local" | "utc"): string {
  const date = new Date(ms);
  if (zone === "utc") return `${date.toISOString().slice(0, 19).replace("T", " ")}Z`;
  const calendar = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return `${calendar} ${clock(ms, "local")}`;
}

/** `Jan 31`. */
export function day(ms: number, zone: "local" | "utc"): string {
  return new Date(ms).toLocaleDateString("en", {
    month: "short",
    day: "numeric",
    ...(zone === "utc" && { timeZone: "UTC" }),
  });
}

/** `09:05:00`, with milliseconds if `precise`. */
export function clock(ms: number, zone: "local" | "utc", precise = false): string {
  const date = new Date(ms);
  const parts =
    zone === "utc"
      ? date.toISOString().slice(11, 19)
      : [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(":");
  return precise ? `${parts}.${String(date.getMilliseconds()).padStart(3, "0")}` : parts;
}

/** `Sat 2026-01-31 02:30`: the text of a time with an offset, as clocks at that place show it. */
export function wallTime(text: string): string {
  const weekday = new Date(`${text.slice(0, 10)}T00:00Z`).toLocaleDateString("en", {
    weekday: "short",
    timeZone: "UTC",
  });
  return `${weekday} ${text.slice(0, 19).replace("T", " ").replace(/:00$/, "")}`;
}

const LIMITS: Record<string, string> = {
  maxPending: "the queue is full",
  maxTasks: "the tenant has reached its quota of tasks",
  maxBytes: "the tenant has reached its quota of bytes",
  storageQuota: "the tenant has reached its quota of storage",
  maxLiveTasks: "the server has reached its limit of live tasks",
  memory: "the server is almost full",
  disk: "the server is almost full",
};

/** Why a task waits for room. */
export const limitText = (limit: string): string => `${LIMITS[limit] ?? "a limit is reached"} (${limit})`;

/** Reads a reference, which a task has in place of an id while it waits in its batch. */
export function referenceIn(id: string): { batchId: string; number: number } | undefined {
  const [, batchId, number] = /^(bat-[0-9a-f]{32})\.(\d+)$/.exec(id) ?? [];
  return batchId === undefined ? undefined : { batchId, number: Number(number) };
}

/** The end of a task id differs between neighbours, its start does not. The filter `shortId` takes the digits. */
export function shortId(id: string): string {
  const reference = referenceIn(id);
  if (reference !== undefined) return `#${reference.number}`;
  const [, digits] = /^(?:[0-9a-f]+-){3}8([0-9a-f]{3}-[0-9a-f]{12})$/.exec(id) ?? [];
  return digits === undefined ? id : `…${digits.replace("-", "").replace(/^0+(?=.{4})/, "")}`;
}

/** The digits of a short id that a user has typed or copied from a list. */
export const shortIdIn = (text: string): string => text.replace(/^(…|\.{3})/, "").toLowerCase();

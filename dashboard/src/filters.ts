/** Filters of tasks and batches: the same names in the address of a page, in requests and in bulk operations, and as flags of the commands. */
import { shortIdIn } from "./format";
import { quoted } from "./ui/basics";

export interface FilterInput {
  /** Name of the parameter. */
  name: string;
  label: string;
  placeholder?: string;
  isTime?: boolean;
  /** Its field is always shown. The others are behind a button. */
  isDirect?: boolean;
  /** It reads payloads, so the token must show them. */
  readsPayloads?: boolean;
  /** Only a token that shows payloads shows errors. */
  readsErrors?: boolean;
  /** It has no field: only links set it. */
  isFromLink?: boolean;
}

export interface Filter extends FilterInput {
  flag: string;
  /** Whether requests carry a list. */
  isList?: boolean;
}

export const FILTERS: readonly Filter[] = [
  { name: "command", label: "Queue", flag: "--queue", isList: true, isDirect: true },
  {
    name: "payloadContains",
    label: "Payload contains",
    flag: "--payload-contains",
    placeholder: "100015",
    isDirect: true,
    readsPayloads: true,
  },
  {
    name: "errorContains",
    label: "Error contains",
    flag: "--error-contains",
    placeholder: "timeout",
    isDirect: true,
    readsErrors: true,
  },
  {
    name: "payloadField",
    label: "Payload field",
    flag: "--payload-field",
    placeholder: "order.id:100015",
    isList: true,
    readsPayloads: true,
  },
  { name: "shortId", label: "Short id", flag: "--id", placeholder: "70001" },
  { name: "priority", label: "Priority", flag: "--priority-is", placeholder: "5 or 3-9" },
  { name: "attempts", label: "Attempts", flag: "--attempts-are", placeholder: "2 or 2-5" },
  { name: "workerId", label: "Worker", flag: "--worker", isList: true },
  { name: "instance", label: "Process", flag: "--instance", placeholder: "web-1:4711" },
  { name: "label", label: "Label", flag: "--label", placeholder: "region:eu", isList: true },
  { name: "scheduleId", label: "Schedule", flag: "--schedule" },
  { name: "batchId", label: "Batch", flag: "--batch", placeholder: "bat-…" },
  { name: "idempotencyKey", label: "Idempotency key", flag: "--idempotency-key" },
  { name: "createdAfter", label: "Created after", flag: "--created-after", isTime: true },
  { name: "createdBefore", label: "Created before", flag: "--created-before", isTime: true },
  { name: "finishedAfter", label: "Ended after", flag: "--finished-after", isTime: true },
  { name: "finishedBefore", label: "Ended before", flag: "--finished-before", isTime: true },
  { name: "fingerprint", label: "Error group", flag: "--fingerprint", isFromLink: true },
  { name: "ids", label: "Tasks", flag: "--id", isList: true, isFromLink: true },
];

export const BATCH_FILTERS: readonly Filter[] = [
  { name: "search", label: "Name contains", flag: "--search", isDirect: true },
  { name: "label", label: "Label", flag: "--label", placeholder: "region:eu", isList: true, isDirect: true },
  { name: "name", label: "Name", flag: "--name", isFromLink: true },
  { name: "parentId", label: "Parent batch", flag: "--parent", isFromLink: true },
];

const STATE: Filter = { name: "state", label: "State", flag: "--state", isList: true };

/** A range needs an end. No task has more attempts. */
const ATTEMPTS_MAX = 2 ** 32 - 1;

export type Chosen = Record<string, string[]>;

/** The filters of tasks in the query of a page. */
export function chosenIn(query: URLSearchParams, withState = true): Chosen {
  const names = FILTERS.map((filter) => filter.name);
  return valuesIn(query, withState ? ["state", ...names] : names);
}

/** A tab of the list of tasks, for the badge of that name. The server has no such state. */
export const RETRYING = "RETRYING";

/** The filters of a page as the server takes them. */
export function conditionsOf(chosen: Chosen): Chosen {
  const conditions = { ...chosen };
  if (chosen.shortId !== undefined) conditions.shortId = chosen.shortId.map(shortIdIn);
  if (chosen.state?.join() === RETRYING) {
    conditions.state = ["DELAYED"];
    conditions.attempts = [chosen.attempts?.[0]?.replace(/^0-/, "1-") ?? `1-${ATTEMPTS_MAX}`];
  }
  return conditions;
}

/** Whether the server must read payloads to find the tasks, which can take minutes. */
export const readsPayloads = (chosen: Chosen): boolean =>
  FILTERS.some((filter) => filter.readsPayloads === true && filter.name in chosen);

/** The parameters of a query that have one of `names` and a value. */
export function valuesIn(query: URLSearchParams, names: readonly string[]): Chosen {
  const chosen: Chosen = {};
  for (const name of names) {
    const values = query.getAll(name).filter((value) => value !== "");
    if (values.length > 0) chosen[name] = values;
  }
  return chosen;
}

/** The filters as the member `filter` of a bulk operation. */
export function bodyOf(chosen: Chosen): Record<string, unknown> {
  const isList = (name: string): boolean =>
    [STATE, ...FILTERS].some((filter) => filter.name === name && filter.isList === true);
  return Object.fromEntries(Object.entries(chosen).map(([name, values]) => [name, isList(name) ? values : values[0]]));
}

/** The filters as flags, with a space in front of each. */
export function flagsOf(chosen: Chosen, filters = FILTERS): string {
  const flags = [STATE, ...filters].flatMap((filter) =>
    (chosen[filter.name] ?? []).map((value) => ` ${filter.flag} ${quoted(value)}`),
  );
  return flags.join("");
}

/** Requests to the server. All of them go through `send`, relative to the page, so that the dashboard works under any path. */
import { chosenTenant } from "./router";
import type { Overview, TenantTasks } from "./types";
import { notify } from "./ui/notices";

/** Description of a failed request, from the server or from here. */
export interface Problem {
  /** 0: no answer. */
  status: number;
  code: string;
  title: string;
  detail: string;
  /** False: the request may have had an effect. */
  definite: boolean;
  hint?: string;
  field?: string;
  requestId?: string;
  retryAfterMs?: number;
}

export class Failure extends Error {
  constructor(readonly problem: Problem) {
    super(problem.detail);
  }
}

/** The problem behind anything that was thrown. */
export function problemOf(error: unknown): Problem {
  if (error instanceof Failure) return error.problem;
  const detail = error instanceof Error ? error.message : String(error);
  return { status: 0, code: "internal", title: "error in this page", detail, definite: true };
}

export interface Answer<T> {
  value: T;
  /** The body as it was sent. Payloads are shown from here, because parsing would change large numbers. */
  text: string;
  /** Time since the answering node last heard from a leader, for reads of its own data. */
  contactMs: number | undefined;
  /** Name of the node that answered. */
  node: string | undefined;
  /** The version of a task, for its edit. */
  version: number | undefined;
}

type Scalar = string | number | boolean | undefined;
export type Query = Record<string, Scalar | readonly string[]>;

const TIMEOUT_MS = 10_000;

/** How long reads include our own changes, in case the node that answers lags behind. */
const REMEMBERED_MS = 10_000;

/** Position of our latest change in each shard. */
const changes = new Map<string, { position: string; index: number; at: number }>();

function remember(position: string): void {
  const [shard, , index] = position.split(":");
  if (shard !== undefined) changes.set(shard, { position, index: Number(index), at: Date.now() });
}

function recentChanges(): string | undefined {
  for (const [shard, change] of changes) if (Date.now() - change.at > REMEMBERED_MS) changes.delete(shard);
  return changes.size === 0 ? undefined : [...changes.values()].map((change) => change.position).join(",");
}

/** Whether the data at `position` (`shard:term:index`, separated by commas) includes our own changes. */
export function includesChanges(position: string): boolean {
  if (recentChanges() === undefined) return true;
  return position.split(",").every((part) => {
    const [shard = "", , index] = part.split(":");
    return Number(index) >= (changes.get(shard)?.index ?? 0);
  });
}

/** Called when the server no longer accepts us. */
export const onSignedOut = { call: (): void => undefined };

/** Called when the server refuses our token. Returns whether there is a new one. */
export const onRefused: { call: (problem: Problem) => Promise<boolean> } = { call: () => Promise.resolve(false) };

/** The URL of a route, such as `v1/codeq/tasks`, with its query. */
export function urlOf(path: string, query: Query = {}): string {
  const url = new URL(`../${path}`, document.baseURI);
  // Only some lists accept all tenants, and ask for them in `query`.
  const tenant = query.tenant ?? (path.startsWith("cluster/") ? undefined : chosenTenant);
  for (const [name, value] of Object.entries({ ...query, tenant })) {
    if (value === undefined || value === "") continue;
    for (const one of typeof value === "object" ? value : [value]) url.searchParams.append(name, String(one));
  }
  return url.href;
}

interface Options {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal | undefined;
  timeoutMs?: number;
  /** The request fails if the object has another version by now. 0: the object must not exist. */
  version?: number | undefined;
  /** A repeated request with the same key creates no second task. */
  idempotencyKey?: string;
  /** The browser stores the cookies of the response even if the page has closed. */
  keepalive?: boolean;
}

/** Sends a request, and again if its token was refused and could be renewed. A refused request has had no effect. */
export async function request<T>(method: string, path: string, options: Options = {}): Promise<Answer<T>> {
  try {
    return await send<T>(method, path, options);
  } catch (error) {
    if (problemOf(error).status !== 401) throw error;
    if (await onRefused.call(problemOf(error))) return send<T>(method, path, options);
    onSignedOut.call();
    throw error;
  }
}

/** Sends a request once. Only the requests that manage the session use it directly. */
export async function send<T>(method: string, path: string, options: Options = {}): Promise<Answer<T>> {
  const changesSomething = method !== "GET";
  const headers: Record<string, string> = {
    "X-Codeq-UI": "1",
    Accept: "application/json",
    // With codeQ's settings, a server returns payloads as strings unless a request asks for JSON.
    "Codeq-Payload": "json",
  };
  if (options.body !== undefined) headers["Content-Type"] = "application/json";
  if (options.version !== undefined) headers["If-Match"] = String(options.version);
  if (options.idempotencyKey !== undefined) headers["Idempotency-Key"] = options.idempotencyKey;
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  let response: Response;
  let text: string;
  try {
    response = await fetch(urlOf(path, options.query), {
      method,
      headers,
      keepalive: options.keepalive ?? false,
      body:
        options.body === undefined || typeof options.body === "string"
          ? (options.body ?? null)
          : JSON.stringify(options.body),
      signal: options.signal === undefined ? timeout : AbortSignal.any([options.signal, timeout]),
    });
    text = await response.text();
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new Failure({
      status: 0,
      code: "no_answer",
      title: "no answer",
      detail: timeout.aborted ? `${location.host} did not answer in time.` : `${location.host} does not answer.`,
      definite: !changesSomething,
    });
  }
  if (!response.ok) throw new Failure(problemIn(response, text));
  const position = response.headers.get("codeq-position");
  if (changesSomething && position !== null) remember(position);
  const numberIn = (name: string): number | undefined =>
    response.headers.has(name) ? Number(response.headers.get(name)) : undefined;
  const value: unknown = text === "" ? undefined : JSON.parse(text);
  // The server did not do exactly what the request asked for.
  const { warnings = [] } = (value ?? {}) as { warnings?: { detail: string }[] };
  if (changesSomething) for (const { detail } of warnings) notify(detail, "info");
  return {
    value: value as T,
    text,
    contactMs: numberIn("codeq-last-contact-ms"),
    version: numberIn("codeq-version"),
    node: response.headers.get("codeq-served-by") ?? undefined,
  };
}

function problemIn(response: Response, text: string): Problem {
  const fallback: Problem = {
    status: response.status,
    code: `http_${response.status}`,
    title: response.statusText || `status ${response.status}`,
    detail:
      text.length < 300 && !text.startsWith("<") ? text.trim() : `The server answered with status ${response.status}.`,
    // A proxy that gives up on its server does not know what the server did.
    definite: response.status < 502,
  };
  try {
    return { ...fallback, ...(JSON.parse(text) as Partial<Problem>) };
  } catch {
    return fallback;
  }
}

/** Reads the data of the node that answers, also without a leader, including our own latest changes. */
export async function read<T>(path: string, query: Query = {}, signal?: AbortSignal): Promise<Answer<T>> {
  const minPosition = recentChanges();
  try {
    return await request<T>("GET", path, { query: { ...query, consistency: "stale", minPosition }, signal });
  } catch (error) {
    if (minPosition === undefined || problemOf(error).code !== "too_stale") throw error;
    changes.clear();
    return request<T>("GET", path, { query: { ...query, consistency: "stale" }, signal });
  }
}

/** Reads all pages of a list. */
export async function readPages<T extends { nextCursor?: string }>(
  path: string,
  query: Query,
  signal: AbortSignal,
): Promise<T[]> {
  const pages: T[] = [];
  let cursor: string | undefined;
  do {
    const { value } = await read<T>(path, { ...query, cursor }, signal);
    pages.push(value);
    cursor = value.nextCursor;
  } while (cursor !== undefined);
  return pages;
}

/** Reads a route of the cluster. */
export async function readCluster<T>(path: string, query: Query = {}, signal?: AbortSignal): Promise<T> {
  return (await request<T>("GET", `cluster/${path}`, { query, signal })).value;
}

/** Reads the tenants that have queues. `now` is the server's time: the response then has no samples. */
export async function readTenants(now: number, signal: AbortSignal): Promise<TenantTasks[]> {
  const query = { include: "tenants", after: now };
  return (await request<Overview>("GET", "v1/codeq/overview", { query, signal })).value.tenants ?? [];
}

/** 96 random bits. `crypto.randomUUID` exists only on HTTPS and localhost. */
export function randomId(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(12)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

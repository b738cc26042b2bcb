/** What the typed routes share: paths, queries and pages. */
import type { Call, Calls } from "../calls.js";
import { checkDate } from "../checks.js";
import type { ListOptions } from "./list-options.js";

type Value = string | number | boolean | Date | readonly string[] | undefined;
export type Query = Readonly<Record<string, Value>>;

/** Joins the escaped `parts` to a path of the API. */
export function pathOf(...parts: readonly string[]): string {
  return `/v1/codeq/${parts.map(encodeURIComponent).join("/")}`;
}

/** Appends `query` to `path`. A list stands for a repeated parameter. */
export function withQuery(path: string, query: Query): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value instanceof Date) {
      checkDate(name, value);
      parameters.append(name, value.toISOString());
    } else if (value !== undefined) {
      for (const item of [value].flat()) parameters.append(name, String(item));
    }
  }
  return parameters.size === 0 ? path : `${path}?${parameters.toString()}`;
}

export class Routes {
  /** `sender` sends the requests that change something. */
  constructor(
    readonly calls: Calls,
    readonly sender: Pick<Calls, "call"> = calls,
  ) {}

  async get<Body>(path: string, query: Query = {}, signal?: AbortSignal): Promise<Body> {
    return (await this.calls.call<Body>({ method: "GET", path: withQuery(path, query), isIdempotent: true, signal })).body;
  }

  /** Sends a request whose repetition is harmless. `body` is an object, or its JSON. */
  set<Body>(method: Call["method"], path: string, body?: object | string, headers?: Call["headers"]): Promise<Body> {
    return this.#send({ method, path, headers, isIdempotent: true }, body);
  }

  /** Sends a request that the client repeats only if it certainly had no effect. */
  act<Body>(path: string, body: object | string = {}): Promise<Body> {
    return this.#send({ method: "POST", path, isIdempotent: false }, body);
  }

  /** Yields the items of the list `member` from all pages. Only the request for the first page has `firstQuery`. */
  async *pages<Item>(
    path: string,
    member: string,
    query: Query = {},
    { firstQuery = {}, signal, onProgress }: ListOptions & { firstQuery?: Query } = {},
  ): AsyncGenerator<Item, void> {
    let cursor: string | undefined;
    let scanned = 0;
    do {
      signal?.throwIfAborted();
      const page = await this.get<Record<string, unknown>>(path, { ...query, ...(cursor === undefined ? firstQuery : { cursor }) }, signal);
      const items = page[member] as Item[];
      scanned += (page.scanned as number | undefined) ?? items.length;
      onProgress?.(scanned);
      yield* items;
      cursor = page.nextCursor as string | undefined;
    } while (cursor !== undefined);
  }

  async #send<Body>(call: Call, given: object | string | undefined): Promise<Body> {
    const body = typeof given === "object" ? JSON.stringify(given) : given;
    const path = `${call.path}${call.path.includes("?") ? "&" : "?"}redirect=false`;
    return (await this.sender.call<Body>({ ...call, path, body })).body;
  }
}

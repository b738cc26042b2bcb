/** The stream of events. It continues after its last event, at any server, when a connection ends. */
import type { IncomingMessage } from "node:http";
import { buffer } from "node:stream/consumers";

import { type Calls, missOf, unanswered } from "../calls.js";
import { type Endpoint, Missed } from "../endpoint.js";
import { CodeqError, describe, type ErrorDetails } from "../errors.js";
import { isFinal, isLoss, type Miss, pauseAfterLossMs, pauseMs } from "../repeat.js";
import type { State } from "../task.js";
import type { Operation } from "./operations.js";
import { pathOf, withQuery } from "./routes.js";

/** A change of a task. An entry of the type `truncated` stands for `count` omitted ones. */
export interface HistoryEntry extends ErrorDetails {
  /** For example `created`, `claimed`, `retry`, `expired`, `completed` or `dead`. */
  type: string;
  at?: string;
  from?: State;
  to?: State;
  attempt?: number;
  actor?: { kind: "producer" | "worker" | "admin" | "system"; workerId?: string; instance?: string };
  reason?: string;
  delayMs?: number;
  leaseMs?: number;
  count?: number;
}

/** `id` is the value of `after` that continues the stream behind the event. `command` is the name of a queue. */
export type StreamEvent = { id: string | undefined } & (
  | { type: `task.${string}`; data: HistoryEntry & { taskId: string; command: string } }
  | { type: `queue.${string}` | `topic.${string}`; data: { command: string; at: string; reason?: string; pausedUntil?: string } }
  | { type: `operation.${string}`; data: Operation }
  /** Events are missing here. */
  | { type: "gap"; data: { oldest: string } }
);

export interface EventOptions {
  queue?: string | readonly string[];
  /** Only these types, for example `task.dead`. */
  type?: string | readonly string[];
  /** The id of the last event that the caller has. Default: the stream has only new events. */
  after?: string;
  /** Ends the stream. */
  signal?: AbortSignal;
}

/** The server sends a comment after 15 s without an event. */
const SILENCE_MAX_MS = 45_000;
/** Time after which a connection counts as a success. Shorter ones lead to growing pauses. */
const STABLE_MS = 1_000;

/** @internal Yields events until the signal is aborted or the client is closed. Throws if no server answers for the client's `retryMs`. */
export async function* events(calls: Calls, { queue, after, signal, ...filter }: EventOptions): AsyncGenerator<StreamEvent, void> {
  const { nodes } = calls;
  const position = { after };
  const isOver = (): boolean => calls.isClosed || signal?.aborted === true;
  let failedSince: number | undefined;
  for (let tries = 1; !isOver(); tries += 1) {
    const path = withQuery(pathOf("events"), { command: queue, ...filter, ...position });
    const unreachable = nodes.needsProbe ? await nodes.probe(calls.settings.timeoutMs, signal) : undefined;
    const { place } = nodes;
    const opened = unreachable ?? (await openStream(calls, calls.endpoints[place]!, path, signal));
    if ("kind" in opened) {
      failedSince ??= performance.now();
      const isLate = performance.now() - failedSince >= calls.settings.retryMs;
      if (isOver()) return;
      if (opened.kind === "refused" && (isLate || isFinal(opened.problem))) throw CodeqError.of(opened.problem);
      if (opened.kind !== "refused" && isLate) throw unanswered(opened, false);
    } else {
      failedSince = undefined;
      const openedAt = performance.now();
      yield* read(opened, position);
      if (performance.now() - openedAt >= STABLE_MS) tries = 1;
    }
    if (isOver()) return;
    nodes.failed(place);
    const wait = "kind" in opened && !isLoss(opened) ? pauseMs(tries) : pauseAfterLossMs(tries, calls.endpoints.length);
    if (wait > 0) await calls.pause(wait, signal);
  }
}

async function openStream(calls: Calls, endpoint: Endpoint, path: string, signal?: AbortSignal): Promise<IncomingMessage | Miss> {
  if (!endpoint.stream) throw new CodeqError("route_not_found", "the test mode has no events");
  try {
    const headers = { accept: "text/event-stream" };
    const response = await endpoint.stream({ method: "GET", path, headers, token: await calls.token(), timeoutMs: SILENCE_MAX_MS, signal });
    if (response.statusCode === 200 && response.headers["content-type"]?.startsWith(headers.accept)) return response;
    return missOf(endpoint, { status: response.statusCode ?? 0, isReplayed: false, body: await buffer(response) });
  } catch (error) {
    return error instanceof Missed ? error.miss : { kind: "lost", why: describe(error) };
  }
}

/** Yields the events of one connection, and records the last id in `position`. */
async function* read(response: IncomingMessage, position: { after: string | undefined }): AsyncGenerator<StreamEvent, void> {
  let rest = "";
  try {
    for await (const piece of response.setEncoding("utf8") as AsyncIterable<string>) {
      const blocks = (rest + piece).split("\n\n");
      rest = blocks.pop() ?? "";
      for (const block of blocks) {
        const field = (name: string): string | undefined =>
          block.split("\n").find((line) => line.startsWith(`${name}:`))?.slice(name.length + 1).trim();
        const [type, data] = [field("event"), field("data")];
        position.after = field("id") ?? position.after;
        if (type !== undefined && data !== undefined) yield { id: position.after, type, data: JSON.parse(data) as unknown } as StreamEvent;
      }
    }
  } catch {
    // The connection has failed. The caller opens another one.
  }
}

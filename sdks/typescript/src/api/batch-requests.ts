/** Writes the requests that add tasks to a batch, for producers and for handlers, and sends them within the middleware. */
import { type NewTask, taskFields, traceHeaders, withPayload } from "../creation.js";
import { aroundCreate, type Middleware } from "../middleware.js";
import { textOf } from "../parts.js";
import type { CreateOptions } from "../task.js";
import type { Batch, Relations } from "./batches.js";
import type { Routes } from "./routes.js";

/** A task of a batch without the types of its handler. */
export type AnyTask = { queue: string; payload: unknown } & Relations & CreateOptions;
type Member = NewTask & Relations;

/** Tasks with the other members of their object in a request. */
export interface Content {
  tasks: readonly AnyTask[];
  callbacks?: Partial<Record<string, AnyTask>> | undefined;
  fields: object;
}

/** A task after the middleware. */
export interface Written {
  json: string;
  /** The task as the caller gave it, if middleware has changed it. */
  original: string | undefined;
  hasKey: boolean;
}

interface BatchRequest extends Content {
  path: string;
  headers?: Record<string, string>;
  /** Returns the body, given the JSON of the content. Default: the content is the body. */
  wrap?: (json: string) => string;
  /** Adds what identifies the children of a task. */
  mark?: ((tasks: readonly Written[]) => string[]) | undefined;
}

export class BatchRequests {
  readonly #routes: Routes;
  readonly #middleware: readonly Middleware[];

  constructor(routes: Routes, middleware: readonly Middleware[]) {
    this.#routes = routes;
    this.#middleware = middleware;
  }

  /** Sends a request whose key makes a repetition harmless. */
  send({ path, tasks, callbacks = {}, fields, headers, mark, wrap = (json) => json }: BatchRequest): Promise<Batch> {
    const members = tasks.map(memberOf);
    const called = Object.entries(callbacks).flatMap(([when, task]) => (task ? [{ when, member: memberOf(task) }] : []));
    const all = [...members, ...called.map(({ member }) => member)];
    const given = mark && this.#middleware.length > 0 ? members.map(textOfMember) : [];
    const bodyOf = (texts: readonly string[]): string => {
      const json = withMember(JSON.stringify(fields), "tasks", `[${texts.join(",")}]`);
      const others = called.map(({ when, member }) => `${JSON.stringify(when)}:${this.#json(member)}`);
      return wrap(others.length > 0 ? withMember(json, "callbacks", `{${others.join(",")}}`) : json);
    };
    return aroundCreate(this.#middleware, all, async () => {
      const allHeaders = { ...traceHeaders(all[0]?.options.trace), ...headers };
      const written = members.map((member, place): Written => {
        const isChanged = given.length > 0 && given[place] !== textOfMember(member);
        return { json: this.#json(member), original: isChanged ? given[place] : undefined, hasKey: member.key !== undefined };
      });
      return this.#routes.set<Batch>("POST", path, bodyOf(mark?.(written) ?? written.map(({ json }) => json)), allHeaders);
    });
  }

  #json({ queue, payload, options, name, key, dependsOn, dependsOnAll, ifFailed }: Member): string {
    const names = dependsOn?.map((each) => (typeof each === "string" || each.ifFailed ? each : each.name));
    // Spreading would be several times slower.
    const fields = Object.assign(taskFields(options), { command: queue, name, key, dependsOn: names, dependsOnAll, ifFailed });
    return withPayload(fields, payload, this.#routes.calls.settings);
  }
}

/** Adds a member to an object. Both `object` and `value` are JSON. */
export function withMember(object: string, name: string, value: string): string {
  return `${object.slice(0, -1)}${object === "{}" ? "" : ","}${JSON.stringify(name)}:${value}}`;
}

function textOfMember({ options, ...rest }: Member): string {
  return textOf({ ...rest, ...options });
}

function memberOf({ queue, payload, name, key, dependsOn, dependsOnAll, ifFailed, ...options }: AnyTask): Member {
  return { queue, payload, name, key, dependsOn, dependsOnAll, ifFailed, options };
}

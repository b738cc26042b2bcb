/** The link of an isolated handler. The worker performs its requests, because it has the connections and the middleware. */
import type { AnyTask, Content } from "../api/batch-requests.js";
import type { Batch, BatchResultOptions } from "../api/batches.js";
import { CodeqError, releasesTask, releasingTask } from "../errors.js";
import type { ChildRequest, Link, LinkData, LinkRequests } from "../job-calls.js";
import { type JsonSettings, parse, stringify } from "../json.js";
import { type LinkAnswer, type LinkRequest, receiveError, sendError } from "./messages.js";

/** The link in the process or thread of the handler. */
export class ChildLink implements Link {
  /** Numbers the requests of all tasks, so a late answer cannot reach a later task. */
  static #count = 0;
  readonly state: Map<string, string>;
  readonly steps: Set<string>;
  readonly settings: JsonSettings;
  readonly #send: (request: LinkRequest) => void;
  readonly #open = new Map<number, (answer: LinkAnswer) => void>();

  /** `send` throws after the end of the handler. */
  constructor({ state, steps, settings }: LinkData, send: (request: LinkRequest) => void) {
    this.state = state;
    this.steps = steps;
    this.settings = settings;
    this.#send = send;
  }

  async save(name: string, json: string): Promise<void> {
    await this.#request("save", name, json);
    this.state.set(name, json);
  }

  addTasks(tasks: readonly AnyTask[], request: ChildRequest): Promise<void> {
    return this.#request("addTasks", tasks.map((task) => this.#plain(task)), request);
  }

  addBatch({ tasks, callbacks = {}, fields }: Content, request: ChildRequest): Promise<Batch> {
    const called = Object.fromEntries(Object.entries(callbacks).map(([when, task]) => [when, task && this.#plain(task)]));
    return this.#request("addBatch", { tasks: tasks.map((task) => this.#plain(task)), callbacks: called, fields }, request);
  }

  results(cursor: string | undefined, options: BatchResultOptions): ReturnType<Link["results"]> {
    return this.#request("results", cursor, options);
  }

  receive(answer: LinkAnswer): void {
    this.#open.get(answer.number)?.(answer);
    this.#open.delete(answer.number);
  }

  async #request<Value, Name extends keyof LinkRequests>(name: Name, ...input: Parameters<LinkRequests[Name]>): Promise<Value> {
    const number = (ChildLink.#count += 1);
    this.#send({ type: "request", number, name, input });
    const answer = await new Promise<LinkAnswer>((resolve) => this.#open.set(number, resolve));
    if ("value" in answer) return answer.value as Value;
    if ("error" in answer) throw receiveError(answer.error);
    const error = CodeqError.of(answer.problem);
    throw answer.releasesTask ? releasingTask(error) : error;
  }

  /** A message would copy the payload without its `toJSON`. */
  #plain(task: AnyTask): AnyTask {
    const json = stringify(task.payload ?? null, this.settings);
    if (json === undefined) throw new CodeqError("invalid_body", "JSON cannot represent the payload", { field: "payload" });
    return { ...task, payload: parse(json, this.settings.hasBigints) };
  }
}

/** Performs a request of a `ChildLink` in the worker. Never throws. */
export async function perform(link: Link | undefined, { number, name, input }: LinkRequest): Promise<LinkAnswer> {
  try {
    if (!link) throw new Error("the job of an isolated handler must come from a worker");
    return { type: "answer", number, value: await (link[name] as (...input: unknown[]) => Promise<unknown>)(...input) };
  } catch (error) {
    if (error instanceof CodeqError) return { type: "answer", number, problem: error.toProblem(), releasesTask: releasesTask(error) };
    return { type: "answer", number, error: sendError(error) };
  }
}

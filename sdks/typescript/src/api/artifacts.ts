/** Artifacts: the files of a result. */
import { Calls } from "../calls.js";
import { CodeqError } from "../errors.js";
import { HttpEndpoint } from "../http/server.js";
import { pathOf, type Routes } from "./routes.js";

export interface Artifact {
  name: string;
  url: string;
  contentType?: string;
  /** The size in bytes, if the server stores the content. */
  size?: number;
}

export class Artifacts {
  readonly #routes: Routes;

  /** @internal */
  constructor(routes: Routes) {
    this.#routes = routes;
  }

  /** Returns the artifacts of an ended task. */
  async list(taskId: string): Promise<Artifact[]> {
    const { result } = await this.#routes.get<{ result: { artifacts?: Artifact[] } }>(pathOf("tasks", taskId, "result"));
    return result.artifacts ?? [];
  }

  /** Returns the content of an artifact that the cluster stores. */
  async download(taskId: string, name: string): Promise<Uint8Array> {
    const { calls } = this.#routes;
    const path = pathOf("tasks", taskId, "artifacts", ...name.split("/"));
    const call = { method: "GET", path, isIdempotent: true, isDownload: true } as const;
    const { answer } = await calls.call(call);
    if (answer.status === 200) return answer.body;
    // Another member of the cluster has the file. It needs the token, so it must be as secure as the endpoints.
    const { location = "" } = answer;
    const address = calls.endpoints.find((endpoint) => endpoint instanceof HttpEndpoint)?.address;
    if (address && location.endsWith(path) && (location.startsWith("https:") || address.url.startsWith("http:"))) {
      const member = new Calls([new HttpEndpoint({ ...address, url: location.slice(0, -path.length) })], calls.settings);
      const { answer: second } = await member.call(call).finally(() => { member.close(); });
      if (second.status === 200) return second.body;
    }
    throw new CodeqError("unavailable", `the client cannot download the artifact from ${location}`);
  }
}

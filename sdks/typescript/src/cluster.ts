/** What the clients of a process share about a list of endpoints. It outlasts them. */
import type { Endpoint } from "./endpoint.js";
import { Sessions } from "./session.js";

export interface Cluster {
  /** One number: the place of the preferred endpoint. The threads of workers use the same memory. */
  readonly preferred: Int32Array;
  readonly sessions: Sessions;
}

const CLUSTERS_MAX = 1_024;

const clusters = new Map<string, Cluster>();

export function clusterOf(endpoints: readonly Endpoint[]): Cluster {
  const key = endpoints.map(({ url }) => url).join(" ");
  let cluster = clusters.get(key);
  if (!cluster) {
    if (clusters.size >= CLUSTERS_MAX) clusters.clear();
    cluster = { preferred: new Int32Array(new SharedArrayBuffer(4)), sessions: new Sessions() };
    clusters.set(key, cluster);
  }
  return cluster;
}

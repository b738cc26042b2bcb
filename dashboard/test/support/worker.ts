/** A worker process that a test moves step by step. */
import { type Cluster, TOKENS } from "./cluster.ts";
import { call } from "./traffic.ts";

/** Sends a request about the claimed task, with its lease token. */
export type Report = (action: "logs" | "heartbeat" | "nack" | "result", body: object) => Promise<void>;

/** Claims a task of `queue` as the process `instance`, which has the form `HOST:PID`. */
export async function claim(cluster: Cluster, queue: string, instance: string): Promise<Report> {
  const token = TOKENS.worker("sync-1");
  const process = { instance, agent: "codeq-python/0.7.0", slots: 8 };
  const body = { commands: [queue], instance, waitSeconds: 20, leaseSeconds: 300 };
  const task = await call<{ id: string; leaseToken: string }>(
    cluster.url,
    token,
    "v1/codeq/tasks/claim",
    body,
    process,
  );
  if (task === undefined) throw new Error(`no task of ${queue} to claim`);
  return async (action, report) => {
    const path = `v1/codeq/tasks/${task.id}/${action}`;
    const answer = await call(cluster.url, token, path, { ...report, leaseToken: task.leaseToken }, process);
    if (answer === undefined) throw new Error(`${path} has failed`);
  };
}

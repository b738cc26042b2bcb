/** A real cluster of `codeq serve` processes on free loopback ports. `CODEQ` names the binary. */
import { type ChildProcess, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

export const BINARY = process.env.CODEQ ?? "../target/debug/codeq";

export const TENANT = "acme";

/** Tokens for the tests and the demonstration. Workers have one each, because the server takes their names from it. */
export const TOKENS = {
  admin: "admin-token-of-the-demonstration",
  /** May produce, but neither operate nor see the cluster's events. */
  producer: "producer-token-of-the-demonstration",
  viewer: "viewer-token-of-the-demonstration",
  observer: "observer-token-of-the-demonstration",
  /** These two have a cluster role and no tenant. */
  operator: "operator-token-of-the-demonstration",
  clusterViewer: "cluster-viewer-token-of-the-demonstration",
  worker: (name: string) => `worker-token-${name}`,
};

export const WORKERS = ["mailer-1", "mailer-2", "renderer-1", "media-gpu-1", "sync-1", "hooks-1"];

/** Time limit for something that must happen. It is long because the machine may be busy. */
export const LONGEST_MS = 120_000;

const STOP_MAX_MS = 15_000;

interface Node {
  name: string;
  port: number;
  url: string;
  process: ChildProcess;
}

export interface Options {
  nodes?: number;
  /** First port. Default: free ports. */
  port?: number;
  /** Starts without credentials, as a server for trying things out. */
  isOpen?: boolean;
  /** Further flags of each node. */
  flags?: readonly string[];
}

async function freePorts(count: number): Promise<number[]> {
  const servers = await Promise.all(
    Array.from({ length: count }, async () => {
      const server = createServer();
      await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
      return server;
    }),
  );
  return Promise.all(
    servers.map(async (server) => {
      const address = server.address();
      await new Promise((done) => server.close(done));
      return typeof address === "object" && address !== null ? address.port : 0;
    }),
  );
}

export class Cluster {
  readonly nodes: Node[];
  private readonly folder: string;
  private readonly start: (name: string, more: readonly string[]) => ChildProcess;

  private constructor(nodes: Node[], folder: string, start: Cluster["start"]) {
    this.nodes = nodes;
    this.folder = folder;
    this.start = start;
  }

  static async start(options: Options = {}): Promise<Cluster> {
    const folder = mkdtempSync(join(process.env.DASHBOARD_DATA ?? tmpdir(), "codeq-dashboard-"));
    const names = Array.from({ length: options.nodes ?? 3 }, (_, at) => `node-${"abcdefghi".charAt(at)}`);
    const first = options.port;
    const ports =
      first === undefined
        ? await freePorts(names.length * 2)
        : Array.from({ length: names.length * 2 }, (_, at) => first + at);
    const addresses = new Map(
      names.map((name, at) => [name, { http: ports[at] ?? 0, raft: ports[names.length + at] ?? 0 }]),
    );
    const members = [...addresses].map(([name, { raft }]) => `${name}=127.0.0.1:${raft}`).join();
    const credentials = options.isOpen === true ? [] : writeTokens(folder);
    const start = (name: string, more: readonly string[] = []): ChildProcess => {
      const own = addresses.get(name) ?? { http: 0, raft: 0 };
      const data = join(folder, name);
      mkdirSync(data, { recursive: true });
      const flags = ["--node-id", name, "--data-dir", data, "--http-addr", `127.0.0.1:${own.http}`];
      // The free space of this machine's disk must not matter, and no load balancer needs time to notice a stop.
      if (!more.includes("--disk-low")) flags.push("--disk-low", "0");
      flags.push("--disk-critical", "0", "--drain-delay", "0", "--queue-backoff-base", "2s");
      // The reverse proxy of the tests.
      flags.push("--http-trusted-proxies", "127.0.0.1/32");
      // The receivers of the tests.
      flags.push("--webhook-targets", "127.0.0.1/32", "--webhook-max-attempts", "1");
      if (names.length > 1) flags.push("--raft-addr", `127.0.0.1:${own.raft}`, "--initial-cluster", members);
      flags.push("--log-level", "warn", ...credentials, ...(options.flags ?? []), ...more);
      return spawn(BINARY, ["serve", ...flags], {
        stdio: ["ignore", "ignore", process.env.DASHBOARD_LOG === undefined ? "ignore" : "inherit"],
      });
    };
    const nodes = [...addresses].map(([name, { http }]) => ({
      name,
      port: http,
      url: `http://127.0.0.1:${http}`,
      process: start(name),
    }));
    const cluster = new Cluster(nodes, folder, start);
    try {
      await Promise.all(nodes.map((node) => cluster.ready(node)));
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  get url(): string {
    return this.node(0).url;
  }

  node(at: number): Node {
    const node = this.nodes[at];
    if (node === undefined) throw new Error(`there is no node ${at}`);
    return node;
  }

  named(name: string): Node {
    return this.node(this.nodes.findIndex((node) => node.name === name));
  }

  private async ready(node: Node): Promise<void> {
    const end = Date.now() + LONGEST_MS;
    while (Date.now() < end) {
      if (node.process.exitCode !== null)
        throw new Error(`${node.name} has exited with status ${node.process.exitCode}`);
      const answer = await fetch(`${node.url}/readyz`).catch(() => undefined);
      if (answer?.status === 200) return;
      await pause(50);
    }
    throw new Error(`${node.name} is not ready`);
  }

  /** Ends a node as a power failure does. */
  kill(name: string): void {
    this.named(name).process.kill("SIGKILL");
  }

  /** Starts an ended node again, with `more` flags. */
  async restart(name: string, more: readonly string[] = []): Promise<void> {
    const node = this.named(name);
    await ended(node.process);
    node.process = this.start(name, more);
    await this.ready(node);
  }

  async stop(): Promise<void> {
    for (const { process: child } of this.nodes) child.kill("SIGTERM");
    await Promise.all(this.nodes.map((node) => ended(node.process)));
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Waits for the exit of a process that has received a signal. */
export async function ended(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const timer = setTimeout(() => child.kill("SIGKILL"), STOP_MAX_MS);
  await new Promise((done) => child.once("exit", done));
  clearTimeout(timer);
}

/** Writes the tokens as the server's settings, and returns the flags that name them. */
function writeTokens(folder: string): string[] {
  const provider = (token: string, subject: string, raw: object, more: object = {}): object => ({
    type: "static",
    config: { token, subject, raw: { tenantId: TENANT, ...raw }, ...more },
  });
  const scopes = ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"];
  const write = (name: string, providers: object[]): string => {
    const path = join(folder, name);
    writeFileSync(path, JSON.stringify({ providers }), { mode: 0o600 });
    return path;
  };
  const producers = write("producers.json", [
    provider(TOKENS.admin, "alice", { role: "admin", clusterRole: "admin" }),
    provider(TOKENS.producer, "shop", {}),
    provider(TOKENS.viewer, "victor", { role: "viewer" }),
    provider(TOKENS.observer, "olga", { role: "observer" }),
  ]);
  const workers = write(
    "workers.json",
    WORKERS.map((name) => provider(TOKENS.worker(name), name, {}, { scopes, eventTypes: ["*"] })),
  );
  const line = (role: string, name: string, token: string): string =>
    `${role} ${name} ${createHash("sha256").update(token).digest("hex")}\n`;
  const roles = join(folder, "roles");
  writeFileSync(roles, line("operator", "oscar", TOKENS.operator) + line("viewer", "vera", TOKENS.clusterViewer), {
    mode: 0o600,
  });
  return [
    ...["--tokens-file", roles],
    ...["--auth-producer-provider", "multi", "--auth-producer-config-file", producers],
    ...["--auth-worker-provider", "multi", "--auth-worker-config-file", workers],
  ];
}

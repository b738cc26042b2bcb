/** A shop with 20 queues, and real workers in Python and Node.js that fail in five ways. */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";

import { BINARY, Cluster, TOKENS, ended } from "./cluster.ts";

const REGIONS = ["at", "br", "ca", "de", "es", "fr", "it", "jp", "uk", "us"];
const SHIPPING = REGIONS.map((region) => `ship.${region}`);
const CHARGING = REGIONS.map((region) => `charge.${region}`);
const QUEUES = [...SHIPPING, ...CHARGING];

const FIRST_ORDER = 100_000;
/** The orders that the workers receive. The others are due tomorrow. */
export const DUE = 100;

/** What makes an order fail. Every third of the due orders has a flaw. */
const FLAWS = {
  shipping: [{ address: null }, { carrier: "none" }],
  charging: [{ card: {} }, { gateway: "slow" }, { quantity: 0 }],
};

const BATCH_MAX = 1000;
const LOADERS = 4;

interface Order {
  id: number;
  card: object;
  address: object | null;
}

function taskOf(number: number): { command: string; payload: { order: Order } } {
  const command = QUEUES[number % QUEUES.length] ?? "";
  const flaws = SHIPPING.includes(command) ? FLAWS.shipping : FLAWS.charging;
  const flaw = number < DUE && number % 3 === 0 ? flaws[(number / 3 + 1) % flaws.length] : {};
  const order = { id: FIRST_ORDER + number, total: 4200, quantity: 2, gateway: "main", carrier: "post" };
  const payload = { order: { ...order, card: { last4: "4242" }, address: { zip: "10115" }, ...flaw } };
  return { command, payload, ...(number < DUE ? { maxAttempts: 1 } : { delaySeconds: 86_400 }) };
}

const dueOrders = (matches: (order: Order) => boolean): number[] =>
  Array.from({ length: DUE }, (_, number) => taskOf(number).payload.order)
    .filter(matches)
    .map((order) => order.id);

/** The numbers of the orders that fail with a `KeyError`. */
export const WITHOUT_CARD = dueOrders((order) => !("last4" in order.card));
/** The numbers of the orders that fail with a `TypeError`. */
export const WITHOUT_ADDRESS = dueOrders((order) => order.address === null);

/** Those of `orders` that are in the queue of `order`. */
export const inQueueOf = (order: number, orders: readonly number[]): number[] =>
  orders.filter((other) => (other - order) % QUEUES.length === 0);

export class Shop {
  readonly cluster: Cluster;
  private readonly workers: ChildProcess[] = [];
  private readonly folder = mkdtempSync(join(tmpdir(), "codeq-shop-"));

  private constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  static async start(): Promise<Shop> {
    return new Shop(await Cluster.start({ nodes: 1, flags: ["--limits-batch-create", String(BATCH_MAX)] }));
  }

  /** Creates `total` orders, the due ones first: a search from the latest task finds them last. */
  async load(total: number): Promise<void> {
    const send = async (from: number, to: number): Promise<void> => {
      const answer = await fetch(`${this.cluster.url}/v1/codeq/tasks/batch`, {
        method: "POST",
        headers: { authorization: `Bearer ${TOKENS.producer}` },
        body: JSON.stringify({ tasks: Array.from({ length: to - from }, (_, at) => taskOf(from + at)) }),
      });
      const text = await answer.text();
      if (!answer.ok || text.includes('"error"')) throw new Error(`orders from ${from}: ${text.slice(0, 500)}`);
    };
    await send(0, DUE);
    let next = DUE;
    const loader = async (): Promise<void> => {
      while (next < total) {
        const from = next;
        next += BATCH_MAX;
        await send(from, Math.min(next, total));
      }
    };
    await Promise.all(Array.from({ length: LOADERS }, loader));
  }

  /** Starts both workers with the same token, and returns the names of their processes. */
  async startWorkers(): Promise<{ python: string; node: string }> {
    // The SDK has no dependencies, so the compiler of the dashboard is enough.
    const flags = ["--project", "../sdks/typescript", "--noCheck", "--types", "node", "--outDir", this.folder];
    await promisify(execFile)("node_modules/.bin/tsc", [...flags, "--typeRoots", "node_modules/@types"]);
    writeFileSync(join(this.folder, "package.json"), '{"type":"module"}');
    const sdk = pathToFileURL(join(this.folder, "src/index.js")).href;
    const env = { ...process.env, CODEQ_ENDPOINTS: this.cluster.url, CODEQ_TOKEN: TOKENS.worker("sync-1") };
    const start = (program: string, words: readonly string[]): string => {
      const child = spawn(program, words, { env, stdio: "ignore" });
      this.workers.push(child);
      return `${hostname()}:${child.pid ?? 0}`;
    };
    const repaired = join(this.folder, "repaired");
    // `python3` can be the script of a version manager, which takes longer to start than the interpreter.
    const python = await promisify(execFile)("python3", ["-c", "import sys; print(sys.executable)"]);
    const charge = [python.stdout.trim(), "test/workers/charge.py", repaired];
    return {
      python: start(BINARY, ["worker", "run", CHARGING.join(), "--slots", "2", "--", ...charge]),
      node: start(process.execPath, ["test/workers/ship.mjs", sdk, repaired, ...SHIPPING]),
    };
  }

  /** From now on, orders without a card or an address succeed. */
  repair(): void {
    writeFileSync(join(this.folder, "repaired"), "");
  }

  /** The exit status of each worker, or `null` while it runs. */
  get statuses(): (number | null)[] {
    return this.workers.map((worker) => worker.exitCode);
  }

  async stop(): Promise<void> {
    for (const worker of this.workers) worker.kill("SIGTERM");
    await Promise.all(this.workers.map(ended));
    await this.cluster.stop();
    rmSync(this.folder, { recursive: true });
  }
}

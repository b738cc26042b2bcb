/** The program of the thread that claims tasks and keeps their leases. */
import { writeSync } from "node:fs";
import { getCACertificates, setDefaultCACertificates } from "node:tls";
import { parentPort, workerData } from "node:worker_threads";

import { Calls } from "../calls.js";
import { CodeqError } from "../errors.js";
import { HttpEndpoint } from "../http/server.js";
import { LocalKeeper, PULSE_MS } from "./keeper.js";
import type { Notice, Order, ThreadSettings } from "./thread.js";

const settings = workerData as ThreadSettings;
let token: string | undefined;
let heardAt = performance.now();

// Each thread has its own authorities. Equal lists stay untouched, because that of `--use-openssl-ca` is incomplete.
const { authorities } = settings;
if (authorities && authorities.join() !== getCACertificates().join()) setDefaultCACertificates(authorities);

const calls = new Calls(settings.addresses.map((address) => new HttpEndpoint(address)), {
  get token() {
    return settings.isTokenRenewed ? () => token ?? "" : token;
  },
  timeoutMs: settings.timeoutMs,
  retryMs: 0,
  // The other thread reads the answers again, and emits their warnings.
  hasBigints: true,
  onWarning: () => undefined,
}, settings.preferred);
const keeper = new LocalKeeper(calls, settings, (key, reason) => {
  send({ type: "interrupted", key, reason });
});

function send(notice: Notice): void {
  parentPort?.postMessage(notice);
}

async function claim(order: NonNullable<Order["claim"]>): Promise<void> {
  const { number } = order;
  try {
    send({ type: "claimed", number, text: (await keeper.claimWithText(order)).text.toString() });
  } catch (error) {
    send({ type: "failed", number, problem: CodeqError.from(error).toProblem() });
  }
}

/** Lets other workers have the tasks of a process whose event loop does not return. */
function checkPulse(): void {
  const blockedMs = performance.now() - heardAt - PULSE_MS;
  if (blockedMs < settings.blockedMs) return;
  const count = keeper.leases.giveUp();
  if (count === 0) return;
  try {
    // The console of a thread writes through the blocked one.
    writeSync(2, `codeq: the event loop is blocked for ${Math.round(blockedMs)} ms, the worker gives up ${count} leases\n`);
  } catch {
    // Standard error is closed or full. The worker reports the lost leases if its event loop returns.
  }
}

parentPort?.on("message", (order: Order) => {
  heardAt = performance.now();
  token = order.token;
  for (const key of order.forgotten) keeper.forget(key);
  if (order.claim) void claim(order.claim);
  if (order.isWithdrawn) keeper.withdraw();
});
setInterval(checkPulse, PULSE_MS);
send({ type: "ready" });

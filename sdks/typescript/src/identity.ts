/** How this process names itself to the server. */
import { hostname } from "node:os";

import { randomHex } from "./random.js";
import { VERSION } from "./version.js";

/** Longest name of an instance that a server accepts. */
const INSTANCE_LENGTH_MAX = 64;
const HOST_LENGTH_MAX = 253;
/** Tells this process from an earlier one with the same name. */
let run: string | undefined;

/** Returns `HOST:PID`. A long name of a host loses its end. */
export function instanceName(host = hostname()): string {
  const suffix = `:${process.pid}`;
  return safe(host).slice(0, INSTANCE_LENGTH_MAX - suffix.length) + suffix;
}

/** Returns the header `User-Agent`. */
export function userAgent(): string {
  return `codeq-typescript/${VERSION}`;
}

/** Returns the headers with which a worker describes itself in its claims. */
export function claimHeaders(instance: string, slots: number): Record<string, string> {
  run ??= randomHex(16);
  return {
    "user-agent": `${userAgent()} (${instance}; ${slots} slots)`,
    "codeq-worker": `host=${safe(hostname()).slice(0, HOST_LENGTH_MAX)}, slots=${slots}, run=${run}`,
  };
}

function safe(host: string): string {
  return host.replace(/[^A-Za-z0-9._-]/g, "-");
}

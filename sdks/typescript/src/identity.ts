/** How this process names itself to the server. */
import { hostname } from "node:os";

import { VERSION } from "./version.js";

/** Longest name of an instance that a server accepts. */
const INSTANCE_LENGTH_MAX = 64;

/** Returns `HOST:PID`. A long name of a host loses its end. */
export function instanceName(host = hostname()): string {
  const suffix = `:${process.pid}`;
  return host.replace(/[^A-Za-z0-9._-]/g, "-").slice(0, INSTANCE_LENGTH_MAX - suffix.length) + suffix;
}

/** Returns the header `User-Agent`. That of a worker also has its instance and its number of slots. */
export function userAgent(worker?: { instance: string; slots: number }): string {
  return `codeq-typescript/${VERSION}${worker ? ` (${worker.instance}; ${worker.slots} slots)` : ""}`;
}

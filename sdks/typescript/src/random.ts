/** Random values that differ between copies of a process. A copy inherits the generators, so the clock is mixed in. */
import { createHash, randomInt, randomUUID } from "node:crypto";

/** Returns an integer below 2³². */
export function random32(): number {
  return (randomInt(2 ** 32) ^ process.hrtime()[1]) >>> 0;
}

/** Returns up to 64 hexadecimal digits. */
export function randomHex(digits: number): string {
  const seed = [randomUUID(), Date.now(), process.hrtime.bigint()].join();
  return createHash("sha256").update(seed).digest("hex").slice(0, digits);
}

/** Returns an idempotency key in the form of a UUID. */
export function randomKey(): string {
  return randomHex(30).replace(/(.{8})(.{4})(.{3})(.{3})/, "$1-$2-4$3-8$4-");
}

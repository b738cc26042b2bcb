/**
 * Retry rules: when to repeat a call and how long to pause. The functions are pure.
 * docs/internals/clients.md has the table of cases.
 *
 * A node holds a request while the cluster elects a leader. So after a failed connection or an unknown outcome, the first
 * pause comes only when each server has failed, and then one more attempt.
 */
import type { Problem } from "./errors.js";

/** Why an attempt failed. */
export type Miss =
  /** No server got the request. A lasting obstacle, such as an untrusted certificate, needs a change of the settings. */
  | { kind: "not-sent"; why: string; isLasting?: boolean; isBusy?: boolean; proxyStatus?: number }
  /** The request was sent, but no usable answer arrived. */
  | { kind: "lost"; why: string }
  /** A server answered with an error. */
  | { kind: "refused"; problem: Problem };

/** The status with which a server says that it lacks memory or disk space. */
const NO_SPACE = 507;

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 2_000;

/** Whether the request certainly had no effect. */
export function isDefinite(miss: Miss): boolean {
  return miss.kind === "refused" ? miss.problem.definite : miss.kind === "not-sent";
}

/** Whether the same request would be refused again, regardless of the server's current state. */
export function isFinal(problem: Problem): boolean {
  return problem.definite && ![408, 429, 503, NO_SPACE].includes(problem.status ?? 0);
}

/** Whether the server refuses the request until other tasks have ended or were deleted. */
export function lacksCapacity({ code }: Pick<Problem, "code">): boolean {
  return ["no_space", "quota_exceeded", "queue_full"].includes(code);
}

/** Whether the client repeats the request. `isIdempotent` says whether a repetition is harmless if the first attempt had an effect. */
export function isRepeated(miss: Miss, isIdempotent: boolean): boolean {
  if (!isDefinite(miss) && !isIdempotent) return false;
  return miss.kind !== "refused" || !isFinal(miss.problem);
}

/** Whether the server does not know the outcome, as after the loss of a leader, and does not ask for a pause. */
export function isUnknown({ definite, status = 0 }: Pick<Problem, "definite" | "status">): boolean {
  return !definite && ![429, 503, NO_SPACE].includes(status);
}

/** Whether the connection has failed or the outcome is unknown. */
export function isLoss(miss: Miss): boolean {
  if (miss.kind === "not-sent") return !miss.isLasting && !miss.isBusy;
  return miss.kind === "lost" || isUnknown(miss.problem);
}

/** Whether a server or a proxy has refused the token. */
export function isUnauthorized(miss: Miss): boolean {
  return miss.kind === "refused" ? miss.problem.status === 401 : miss.kind === "not-sent" && miss.proxyStatus === 401;
}

/** Whether every server of the cluster would give the same answer. */
export function isAboutAll(miss: Miss): boolean {
  return miss.kind === "refused" && (isFinal(miss.problem) || [429, NO_SPACE].includes(miss.problem.status ?? 0));
}

/**
 * Returns the pause in milliseconds after `tries` failed attempts. It doubles with each attempt. `chance` (0 to 1) shortens it by up to half,
 * so that clients that failed together do not retry together.
 */
export function pauseMs(tries: number, chance = Math.random()): number {
  return Math.min(PAUSE_MIN_MS * 2 ** Math.max(tries - 1, 0), PAUSE_MAX_MS) * (1 - chance / 2);
}

/** Returns the pause after `losses` failed connections or unknown outcomes. The first `atOnce` ones have none. */
export function pauseAfterLossMs(losses: number, atOnce: number, namedMs = 0): number {
  return losses <= atOnce ? 0 : Math.max(pauseMs(losses - atOnce), namedMs);
}

/** Returns the pause before an item of a batch is sent again, after `tries` failed attempts. */
export function itemPauseMs(problem: Problem, tries: number): number {
  const namedMs = problem.retryAfterMs ?? 0;
  return isUnknown(problem) ? pauseAfterLossMs(tries, 1, namedMs) : Math.max(pauseMs(tries), namedMs);
}

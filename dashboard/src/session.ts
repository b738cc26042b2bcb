/** The life of a session: the token of a single sign-on is renewed before it expires, and whenever the server refuses it. */
import { effect, signal } from "@preact/signals";

import { type Problem, onRefused, onSignedOut, problemOf, send } from "./http";
import { isSignedOut, me } from "./live";
import { addressedTenant } from "./router";
import { PROVIDER_MS } from "./sso";
import type { Me } from "./types";

/** Time between the attempts to renew a token, and so the least time between two renewals. */
export const RENEW_AGAIN_MS = 5000;
/** Timers cannot wait for weeks. The server ignores a renewal that comes too early. */
const WAIT_MAX_MS = 86_400_000;
/** Keeps tabs from renewing at the same moment where the browser has no locks. */
const JITTER_MS = 2000;

/** The answers of a server that has nothing to renew, or no single sign-on. */
const NOT_RENEWABLE = ["missing_credentials", "route_not_found", "origin_not_allowed"];

/** Why the session has ended, unless the user has signed out. */
export const endedBy = signal<Problem | undefined>();

let renewal: Promise<void> | undefined;

/**
 * Changes the cookies while no other tab does: a provider ends a session whose refresh token is used twice. Locks exist only on HTTPS and
 * localhost.
 */
async function exclusively(change: () => Promise<unknown>): Promise<void> {
  await ("locks" in navigator ? navigator.locks.request("codeq.session", change) : change());
}

/** Gets a new token, and reads what it permits. Concurrent callers share one renewal. */
function renew(): Promise<void> {
  renewal ??= exclusively(async () => {
    await send("POST", "ui/sso/refresh", { timeoutMs: PROVIDER_MS, keepalive: true });
    me.value = (await send<Me>("GET", "ui/me")).value;
  }).finally(() => (renewal = undefined));
  return renewal;
}

/** Whether only a new sign-in helps. `operator_required` is about the tenant in the address, not about the session. */
const isFinal = ({ status, code }: Problem): boolean =>
  [400, 401, 403].includes(status) && code !== "operator_required" && !NOT_RENEWABLE.includes(code);

const ended = (problem: Problem): Problem => ({ ...problem, title: "your session has ended" });

async function end(problem: Problem): Promise<void> {
  endedBy.value = ended(problem);
  // If this fails, the next renewal is refused again and repeats it.
  await send("POST", "ui/logout").catch(() => undefined);
  onSignedOut.call();
}

onRefused.call = async (refusal) => {
  try {
    await renew();
    return true;
  } catch (error) {
    const problem = problemOf(error);
    if (problem.code === "sso_unavailable") endedBy.value = problem;
    else if (isFinal(problem)) await end(problem);
    else if (!NOT_RENEWABLE.includes(problem.code)) throw error;
    else if (refusal.code === "token_expired") endedBy.value ??= { ...ended(refusal), hint: "sign in again" };
    return false;
  }
};

effect(() => {
  if (!isSignedOut.value) endedBy.value = undefined;
});

// Links to artifacts send the cookie too, and cannot repeat their request.
effect(() => {
  const due = me.value?.sso?.renewInMs;
  if (due === undefined || isSignedOut.value) return;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isCurrent = true;
  const renewIn = (wait: number): void => {
    timer = setTimeout(() => void renew().catch(failed), wait + Math.random() * JITTER_MS);
  };
  const failed = async (error: unknown): Promise<void> => {
    const problem = problemOf(error);
    if (isFinal(problem)) await end(problem);
    else if (isCurrent && !NOT_RENEWABLE.includes(problem.code)) renewIn(RENEW_AGAIN_MS);
  };
  renewIn(Math.min(Math.max(due, RENEW_AGAIN_MS), WAIT_MAX_MS));
  return () => {
    isCurrent = false;
    clearTimeout(timer);
  };
});

export async function signOut(): Promise<void> {
  // A renewal that ends later would set the cookies again. Its caller handles its failure.
  await renewal?.catch(() => undefined);
  await exclusively(() => send("POST", "ui/logout"));
  // The next token may have no access to the chosen tenant.
  if (addressedTenant === undefined) location.reload();
  else location.assign(document.baseURI);
}

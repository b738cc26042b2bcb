/** Waiting in tests. A slow machine makes a test slower; only a timed run fails because something was slow. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** Whether this is a timed run: one on an idle machine. */
export const IS_TIMED = Boolean(process.env.CODEQ_TEST_TIMED);

/** Time limit for something that must happen. */
export const LONGEST_MS = 300_000;

/** Repeats `look` with pauses until it returns a true value, and returns that value. */
export async function until<Value>(what: string, look: () => Value | false | Promise<Value | false>): Promise<Value> {
  const end = performance.now() + LONGEST_MS;
  for (;;) {
    const found = await look();
    if (found) return found;
    assert(performance.now() < end, `timed out: ${what}`);
    await sleep(25);
  }
}

/** Expects that a wait for `task` ends without a result. A wait that the server answers too late does not count. */
export async function timesOut(task: { result: (options: { timeoutMs: number }) => Promise<unknown> }, timeoutMs: number): Promise<void> {
  const code = await until("the server answers a wait", async () => {
    const found = await task.result({ timeoutMs }).then(() => "a result", (error: unknown) => (error as { code: string }).code);
    assertTimely(found !== "unavailable", "the server has answered a wait too late");
    return found !== "unavailable" && found;
  });
  assert.equal(code, "result_not_found");
}

/** Asserts a condition that holds only on a fast machine. It fails only a timed run. */
export function assertTimely(condition: boolean, message: string): void {
  assert(condition || !IS_TIMED, message);
}

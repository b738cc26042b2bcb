/** A slow machine makes a test slower. Only a timed run fails because something was slow. */
import { expect } from "@playwright/test";

/** Expects a condition that holds only on a fast machine. It fails only if the variable `CODEQ_TEST_TIMED` is set. */
export function expectTimely(condition: boolean, message: string): void {
  if ((process.env.CODEQ_TEST_TIMED ?? "") !== "") expect(condition, message).toBe(true);
}

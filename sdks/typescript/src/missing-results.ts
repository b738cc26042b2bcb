/** Makes the reading of a missing result an error, so that no sum silently lacks a value. */
import { CodeqError } from "./errors.js";

interface Ended {
  name?: string;
  number?: number;
  state?: string;
  childBatchId?: string;
  resultOmitted?: boolean;
  noResult?: boolean;
  skipped?: boolean;
}

/** Returns `ended`. If its result is missing, `result` throws. That member is not enumerable, so logs and copies work. */
export function guarded<Item extends Ended>(ended: Item): Item {
  const why = reasonOf(ended);
  if (why === undefined) return ended;
  const get = (): never => { throw missing(ended, why); };
  return Object.defineProperty(ended, "result", { get, enumerable: false, configurable: true });
}

/**
 * Guards the results of a batch. That of a failed task is `undefined` only for a program that reads its `state`, and that of
 * a child batch for one that reads its `childBatchId`. The pattern `{ result, state }` reads the result before the loop can test
 * the state, so there the error waits for the end of the iteration.
 */
export async function* allGuarded<Item extends Ended>(items: AsyncIterable<Item> | Iterable<Item>): AsyncGenerator<Item, void> {
  for await (const ended of items) {
    const member = ended.state === "COMPLETED" ? "childBatchId" : "state";
    const value = ended[member];
    if (value === undefined || "result" in ended || reasonOf(ended) !== undefined) {
      yield guarded(ended);
      continue;
    }
    const why = member === "state" ? `it is ${value}; read its state first` : "it is a child batch; read it with the option children";
    const plain = { ...ended };
    let [isRead, isTested, isCurrent] = [false, false, true];
    const check = (): void => { if (isRead && !isTested && !isCurrent) throw missing(plain, why); };
    yield Object.defineProperties(ended, {
      [member]: { get: () => { isTested = true; return value; } },
      result: { get: () => { isRead = true; check(); } },
      [Symbol.for("nodejs.util.inspect.custom")]: { value: () => plain },
    });
    isCurrent = false;
    check();
  }
}

function missing({ number, name }: Ended, why: string): CodeqError {
  const what = number === undefined ? `the dependency ${JSON.stringify(name)}` : `task number ${number} of the batch`;
  return new CodeqError("result_not_found", `${what} has no result: ${why}`);
}

function reasonOf({ number, resultOmitted, noResult, skipped }: Ended): string | undefined {
  if (skipped) return "it was skipped";
  if (noResult) return "it is a child batch without a final task";
  if (!resultOmitted) return undefined;
  return number === undefined ? "it is not included; read it from the results of the batch" : "the server no longer keeps it";
}

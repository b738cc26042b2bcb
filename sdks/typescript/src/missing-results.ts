/** Makes the reading of a missing result an error, so that no sum silently lacks a value. */
import { CodeqError } from "./errors.js";

interface Ended {
  name?: string;
  number?: number;
  resultOmitted?: boolean;
  noResult?: boolean;
  skipped?: boolean;
}

/** Returns `ended`. If its result is missing, `result` throws. That member is not enumerable, so logs and copies work. */
export function guarded<Item extends Ended>(ended: Item): Item {
  const why = reasonOf(ended);
  if (why === undefined) return ended;
  const what = ended.number === undefined ? `the dependency ${JSON.stringify(ended.name)}` : `task number ${ended.number} of the batch`;
  const get = (): never => { throw new CodeqError("result_not_found", `${what} has no result: ${why}`); };
  return Object.defineProperty(ended, "result", { get, enumerable: false, configurable: true });
}

function reasonOf({ number, resultOmitted, noResult, skipped }: Ended): string | undefined {
  if (skipped) return "it was skipped";
  if (noResult) return "it is a child batch without a final task";
  if (!resultOmitted) return undefined;
  return number === undefined ? "it is not included; read it from the results of the batch" : "the server no longer keeps it";
}

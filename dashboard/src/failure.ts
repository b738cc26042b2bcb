/**
 * The texts of a failure, each shown once. `codeq worker run` reports the standard error of a program as the log, as the stack
 * trace and, after the exit status, as the message. `crates/cli/src/output/repeats.rs` has the same rules.
 */
import { withoutType } from "./life";
import { plain } from "./text";

/** Each text may be empty. */
export interface Failure {
  type: string;
  message: string;
  stack: string;
  log: string;
}

/** Characters at the end of two texts that are compared. Each text loses its middle at another length. */
const END_CHARS = 20;

/** A worker begins each line of a log with the time. */
const TIME = /^\d\d:\d\d:\d\d\.\d{3} /gm;

/** A log has its own line breaks. */
const squeezed = (text: string): string => text.replace(/\s+/g, "");

const hasEndOf = (whole: string, text: string): boolean => whole.endsWith(text.slice(-END_CHARS));

export const isOfProgram = (type = ""): boolean => /^(exit status|ended by signal) /.test(type);

/** Returns the plain texts. Of a program's output, only the longest copy remains, and the log if they are equal. */
export function shownFailure(sent: { [Name in keyof Failure]?: string | undefined }): Failure {
  const [type = "", message = "", stack = "", log = ""] = [sent.type, sent.message, sent.stack, sent.log].map((text) =>
    plain(text ?? ""),
  );
  if (!isOfProgram(type)) {
    const isRepeated = message.trim().includes("\n") && stack.includes(message.trim());
    return { type, message: isRepeated ? "" : message, stack, log };
  }
  const [output, logged] = [squeezed(stack), squeezed(log.replace(TIME, ""))];
  const failure = { type, message: hasEndOf(output, squeezed(withoutType(message, type))) ? "" : message, stack, log };
  if (!hasEndOf(logged, output)) return failure;
  return logged.length >= output.length ? { ...failure, stack: "" } : { ...failure, log: "" };
}

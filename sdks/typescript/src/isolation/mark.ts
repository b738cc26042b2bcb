/** The member of `globalThis` that marks the process or thread of an isolated handler. */
export const ISOLATED = Symbol.for("codeq.Isolated");

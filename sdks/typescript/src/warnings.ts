/** Warnings: input that was accepted, but changed or ignored. */

/** A part of an accepted request that was changed or ignored. */
export interface Warning {
  /** The field, as a dotted path. */
  field: string;
  /** What happened instead, and why. */
  detail: string;
}

/** Number of fields that `warnOnce` remembers. Beyond it, earlier warnings can appear again. */
const FIELDS_MAX = 1_000;

const warned = new Set<string>();

/** Emits a warning of the process, once for each field. */
export function warnOnce({ field, detail }: Warning): void {
  const name = field.replace(/^\w+\[\d+\]\./, "");
  if (warned.has(name)) return;
  if (warned.size >= FIELDS_MAX) warned.clear();
  warned.add(name);
  process.emitWarning(detail, "CodeqWarning");
}

/** JSON for payloads and results. Refuses the values that `JSON.stringify` would silently replace. */
import { randomUUID } from "node:crypto";
import { types } from "node:util";

import { warnOnce } from "./warnings.js";

/** What a value of the type `Value` is after it has passed through JSON. */
export type Json<Value> = unknown extends Value
  ? Value
  : Value extends string | number | boolean | bigint | null | undefined
    ? Value
    : Value extends { toJSON(): infer Converted }
      ? Converted
      : Value extends ReadonlySet<unknown> | ReadonlyMap<unknown, unknown>
        ? never
        : { [Key in keyof Value]: Json<Value[Key]> };

/** Marks a string that stands for an integer while `JSON` processes a text. No input contains it. */
const MARK = `integer-${randomUUID()}:`;
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
const LONG_NUMBER = /[:,[]\s*-?\d{16}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Returns the JSON text of `value`, or `undefined` for a function, a symbol or `undefined`. */
export function stringify(value: unknown, hasBigints: boolean): string | undefined {
  const marking = (_: string, member: unknown): unknown => (typeof member === "bigint" ? MARK + member.toString() : member);
  const text = JSON.stringify(value, hasBigints ? marking : undefined) as string | undefined;
  // The value has no cycle, or `JSON.stringify` would have thrown.
  check(value);
  return hasBigints ? text?.replace(MARKED, "$1") : text;
}

function check(value: unknown): void {
  if (typeof value === "number" && !Number.isFinite(value)) throw new Error(`${value} would become null`);
  if (typeof value !== "object" || value === null) return;
  if (Array.isArray(value)) {
    for (const item of value) check(item);
    return;
  }
  if (typeof (value as { toJSON?: unknown }).toJSON === "function") return;
  if (Object.getPrototypeOf(value) !== Object.prototype) {
    if (types.isSet(value) || types.isMap(value)) throw new Error("a Set or Map would become {}; use an array or an object");
    if (types.isAnyArrayBuffer(value) || ArrayBuffer.isView(value)) throw new Error("bytes would become an object; use Base64");
    if (types.isPromise(value)) throw new Error("a Promise would become {}; await it");
  }
  for (const member of Object.values(value)) check(member);
}

/** Parses JSON. An integer that a `number` would round becomes a `bigint` with `hasBigints`, and a warning without. */
export function parse(text: string, hasBigints: boolean): unknown {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  const isRounded = (token: string): boolean => /^-?\d{16,}$/.test(token) && String(Number(token)) !== token;
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isRounded(token) ? `"${MARK}${token}"` : token));
  if (marked.length === text.length) return JSON.parse(text);
  if (!hasBigints) {
    warnOnce({ field: "bigints", detail: "an integer in a payload or result was rounded; set the option bigints of the client" });
    return JSON.parse(text);
  }
  return JSON.parse(marked, (_, value: unknown) =>
    typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value,
  );
}

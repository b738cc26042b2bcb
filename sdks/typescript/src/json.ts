/** JSON for payloads and results. No value changes silently, except through its own `toJSON`. */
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
      : Value extends ReadonlyMap<infer Key, infer Member>
        ? [Json<Key>, Json<Member>][]
        : Value extends ReadonlySet<infer Item>
          ? Json<Item>[]
          : IsList<Value> extends true
            ? Json<Value[keyof Value & number]>[]
            : { [Key in keyof Value]: Json<Value[Key]> };

/** Whether `Value` is an array, but no tuple. The compiler would never finish mapping the members of a recursive one. */
export type IsList<Value> = Value extends readonly (infer Item)[] ? (Item[] extends Value ? true : false) : false;

/** The kinds of values that JSON lacks, and what arrives instead. */
const CHANGES = {
  collection: "a Set becomes an array, and a Map an array of pairs",
  number: "NaN and Infinity become null",
  bytes: "bytes become an object; use Base64",
  promise: "a Promise becomes {}; await it",
  tangle: "a Set or Map whose content JSON cannot represent becomes {}",
};

type Change = keyof typeof CHANGES;

export interface JsonSettings {
  hasBigints: boolean;
  /** Whether a value that JSON lacks is an error. Otherwise it causes a warning. */
  isStrict?: boolean | undefined;
}

/** Marks a string that stands for an integer while `JSON` processes a text. No input contains it. */
const MARK = `integer-${randomUUID()}:`;
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
const LONG_NUMBER = /[:,[]\s*-?\d{16}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Returns the JSON text of `value`, or `undefined` for a function, a symbol or `undefined`. */
export function stringify(value: unknown, { hasBigints, isStrict }: JsonSettings): string | undefined {
  let text = write(value, hasBigints);
  // The value has no cycle, or `JSON.stringify` would have thrown.
  const changes = new Set<Change>();
  findChanges(value, changes);
  if (changes.has("collection")) {
    try {
      text = write(value, hasBigints, (member) => (isCollection(member) ? [...member] : member));
    } catch {
      changes.add("tangle");
    }
  }
  for (const change of changes) {
    if (isStrict) throw new Error(CHANGES[change]);
    warnOnce({ field: `json.${change}`, detail: `a payload or result does not arrive as it is: ${CHANGES[change]}` });
  }
  return text;
}

function write(value: unknown, hasBigints: boolean, convert?: (member: unknown) => unknown): string | undefined {
  if (!hasBigints && !convert) return JSON.stringify(value);
  const text = JSON.stringify(value, (_, member: unknown) => {
    if (hasBigints && typeof member === "bigint") return MARK + member.toString();
    return convert ? convert(member) : member;
  }) as string | undefined;
  return text?.replace(MARKED, "$1");
}

function isCollection(value: unknown): value is Iterable<unknown> {
  return types.isSet(value) || types.isMap(value);
}

function findChanges(value: unknown, changes: Set<Change>): void {
  if (typeof value === "number" && !Number.isFinite(value)) changes.add("number");
  if (typeof value !== "object" || value === null) return;
  if (typeof (value as { toJSON?: unknown }).toJSON === "function") return;
  if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) {
    if (isCollection(value)) changes.add("collection");
    if (types.isAnyArrayBuffer(value) || ArrayBuffer.isView(value)) changes.add("bytes");
    if (types.isPromise(value)) changes.add("promise");
  }
  for (const member of Array.isArray(value) ? value : Object.values(value)) findChanges(member, changes);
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

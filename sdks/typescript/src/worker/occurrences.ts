/**
 * Numbers the equal children of an attempt, so that the server does not take those of several requests for one. It keeps a
 * digest of each child, so the limit of a batch bounds its size.
 */
import { createHash } from "node:crypto";

import { withMember, type Written } from "../api/batch-requests.js";
import { parse } from "../json.js";

export class Occurrences {
  readonly #counts = new Map<string, number>();
  /** For each request, how often earlier ones had its contents. A repeated request gets the same numbers. */
  readonly #before = new Map<string, Map<string, number>>();

  /** Returns the tasks of a request with what identifies them. One mark makes the server compare all of them. */
  mark(request: string, tasks: readonly Written[]): string[] {
    const contents = tasks.map(({ json, original }) => contentOf(original ?? json));
    if (!this.#before.has(request)) {
      const known = contents.filter((content) => this.#counts.has(content));
      this.#before.set(request, new Map(known.map((content) => [content, this.#counts.get(content)!])));
      for (const content of contents) count(this.#counts, content);
    }
    const counts = new Map(this.#before.get(request));
    return tasks.map(({ json, original, hasKey }, place) => {
      if (hasKey) return json;
      const number = count(counts, contents[place]!);
      // What middleware adds can differ between attempts.
      if (original !== undefined) return withMember(json, "key", `"${contents[place]!}#${number}"`);
      return number > 0 || place === 0 ? withMember(json, "occurrence", String(number)) : json;
    });
  }
}

/** Counts `content`, and returns its earlier count. */
function count(counts: Map<string, number>, content: string): number {
  const before = counts.get(content) ?? 0;
  counts.set(content, before + 1);
  return before;
}

/** Returns a digest that ignores the order of members, as the server does. */
function contentOf(json: string): string {
  const sorted = JSON.stringify(parse(json, true), (_, value: unknown) => {
    if (typeof value === "bigint") return `${value}n`;
    if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
    return Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)));
  });
  return createHash("sha256").update(sorted).digest().toString("base64url", 0, 12);
}
